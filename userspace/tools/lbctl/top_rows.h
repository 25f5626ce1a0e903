/* SPDX-License-Identifier: MIT */
/* The tables of `lbctl top`: their columns, their cells, and the order of their rows. Pure. */
#ifndef LB_TOOLS_LBCTL_TOP_ROWS_H
#define LB_TOOLS_LBCTL_TOP_ROWS_H

#include "tools/lbctl/top_model.h"

#define LB_TOP_COLUMNS_MAX 17

enum lb_top_format {
	LB_TOP_TEXT,
	LB_TOP_COUNT,
	LB_TOP_RATE,
	LB_TOP_MS,
	LB_TOP_US,
	LB_TOP_PERCENT,
	LB_TOP_COUNTS, /* two counts, one for each side: a/b */
	LB_TOP_TIMES,  /* two times in microseconds, one for each side: a/b */
};

struct lb_top_cell {
	const char *text; /* borrowed from the samples */
	double n, m;      /* LB_TOP_UNKNOWN: the value is missing */
};

/* Where the value of a cell comes from. */
enum lb_top_source {
	LB_TOP_MEMBER,   /* the member <key> of the row, and <second> for the other side */
	LB_TOP_GROWTH,   /* the rate of the counter <key> */
	LB_TOP_COMPUTED, /* a function of the table */
};

struct lb_top_column {
	const char *head;
	enum lb_top_format format;
	uint8_t width; /* columns on the screen; a text gets at least this many */
	/*
	 * 0: always shown; else columns with the highest rank are hidden first on a narrow
	 * terminal.
	 */
	uint8_t rank;
	enum lb_top_source source;
	const char *key, *second;
};

struct lb_top_row {
	const json_t *json; /* borrowed from the samples */
	char key[LB_TOP_KEY_BYTES];
	struct lb_top_cell cells[LB_TOP_COLUMNS_MAX];
};

struct lb_top_rows {
	const struct lb_top_column *columns;
	size_t columns_count;
	struct lb_top_row *rows; /* owned, sorted */
	size_t count;
};

size_t lb_top_columns(enum lb_top_view view, const struct lb_top_column **ret);
uint8_t lb_top_sort_by_default(enum lb_top_view view);

/*
 * Returns the rows of the current level, which must not be LB_TOP_FLOW. They are valid until the
 * next sample. Returns 0 or -ENOMEM.
 */
int lb_top_rows_of(const struct lb_top *t, struct lb_top_rows *ret);
void lb_top_rows_fini(struct lb_top_rows *rows);
/*
 * Returns the index of the selected row, which is found by its key. 0 when the row does not exist
 * any more.
 */
size_t lb_top_selected(const struct lb_top *t, const struct lb_top_rows *rows);
/* Returns the flow that LB_TOP_FLOW shows, borrowed; NULL: the last sample does not have it. */
const json_t *lb_top_flow(const struct lb_top *t);

/* Writes the key of a row to <key>, which has LB_TOP_KEY_BYTES. Returns <key>. */
const char *lb_top_row_key(enum lb_top_view view, const json_t *row, char *key);

/* Compute the rows of clients and refusals, which no reply contains. NULL: out of memory. */
json_t *lb_top_clients_of(const json_t *flows);
json_t *lb_top_refusals_of(const json_t *overview);
/* Returns the clients refused per second, for all reasons together. <row>: a rule or the total. */
double lb_top_refused_rate(const struct lb_top *t, const char *name, const json_t *row);

#endif
