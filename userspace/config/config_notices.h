/* SPDX-License-Identifier: MIT */
/* The messages of loading a configuration: errors, and warnings about a file that does load. */
#ifndef LB_CONFIG_CONFIG_NOTICES_H
#define LB_CONFIG_CONFIG_NOTICES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

enum lb_config_severity {
	LB_CONFIG_ERROR = 0, /* the file was not loaded */
	LB_CONFIG_WARNING,
};

struct lb_config_notice {
	enum lb_config_severity severity;
	uint32_t line;   /* from 1; 0: the message is about no place in the file */
	uint32_t column; /* from 1, in characters */
	char *key;       /* "rules[0].tls"; NULL: the message is about the file as a whole */
	char *text;      /* one printable line */
};

/* Start from zeros: `struct lb_config_notices n = { 0 };`. One thread at a time. */
struct lb_config_notices {
	struct lb_config_notice *items;
	size_t count;
	size_t errors;   /* number of errors; <items> holds at most LB_CONFIG_ERRORS_KEPT of them */
	size_t warnings; /* the same with LB_CONFIG_WARNINGS_KEPT */
	bool out_of_memory; /* at least one message was lost */
};

/* Messages beyond these numbers are counted, but not kept. */
#define LB_CONFIG_ERRORS_KEPT   50
#define LB_CONFIG_WARNINGS_KEPT 1000

/*
 * Adds a message. Copies <key> (may be NULL) and the text; control characters become '?'. When
 * memory runs out, <out_of_memory> is set, so that callers need to check only once, at the end.
 */
void lb_config_notices_add(struct lb_config_notices *n, enum lb_config_severity severity,
			   uint32_t line, uint32_t column, const char *key, const char *fmt, ...)
	__attribute__((format(printf, 6, 7)));

/* Sorts messages by their place in the file. Messages without a place come first. */
void lb_config_notices_sort(struct lb_config_notices *n);

/*
 * Writes one message without a newline: "lb.yaml:3:5: rules[0].listen: ..". A warning has "warning:
 * " before the key. Without <path> (NULL) the text starts at the line number. Truncates like
 * snprintf(3) and returns its value.
 */
int lb_config_notice_format(const struct lb_config_notice *notice, const char *path, char *buf,
			    size_t size);
/* Writes all messages, one per line, and the number of errors that were not kept. */
void lb_config_notices_print(const struct lb_config_notices *n, const char *path, FILE *out);

/* Frees the messages; the structure may be used again. */
void lb_config_notices_fini(struct lb_config_notices *n);

#endif
