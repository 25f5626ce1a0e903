/* SPDX-License-Identifier: MIT */
/*
 * The outline of a rule or SNI route is what it can be recognised by (recognise.h): its name, its
 * clients and its backends. Outlines travel with the saved changes, because the next daemon does
 * not have the configuration that they were made of. Pure: any thread.
 */
#ifndef LB_SERVICE_OUTLINE_H
#define LB_SERVICE_OUTLINE_H

#include <jansson.h>
#include <stdio.h>

#include "config/config.h"

/* A set of texts, as their lb_hash_name() in ascending order. */
struct lb_marks {
	uint32_t *all;
	size_t count;
};

struct lb_outline {
	const char *name;      /* borrowed; "rule/route" for a route */
	struct lb_outline *of; /* the rule of a route; NULL: this is a rule */
	bool udp;
	struct lb_listen_config *listen; /* of a rule; borrowed from <config>, if there is one */
	size_t listen_count;
	struct lb_marks matches;  /* of a route: its server names, or else its other conditions */
	struct lb_marks backends; /* those in the file; a rule has those of its routes too */
	const struct lb_rule_config *config; /* borrowed; NULL: the outline was read from JSON */

	/* The caller sets these for a rule that the daemon has. */
	uint32_t index;  /* lb_rule.index */
	bool retired;    /* an earlier reload has removed it */
	bool was_merged; /* it has had a <merged_into> since */

	/* lb_recognise() sets these. */
	struct lb_outline *same;              /* this rule on the other side; NULL: there is none */
	const struct lb_outline *merged_into; /* without <same>: what serves its clients now */
};

/* A rule comes before its routes. Start from zeros. */
struct lb_outlines {
	struct lb_outline *all;
	size_t count;
};

/* Makes room for <most> outlines. Returns 0 or -ENOMEM. */
int lb_outlines_init(struct lb_outlines *o, size_t most);
/* Appends the outline of a rule, or of a route of <of>. NULL: out of memory. */
struct lb_outline *lb_outlines_add(struct lb_outlines *all, const struct lb_rule_config *config,
				   struct lb_outline *of);
/* Makes the outlines of <config>, in the order of lb_config_all_at(). Returns 0 or -ENOMEM. */
int lb_outlines_of(struct lb_outlines *o, const struct lb_config *config);
/* Both leave out the backends, which few reloads need. This adds them, once. 0 or -ENOMEM. */
int lb_outline_mark_backends(struct lb_outline *o);
void lb_outlines_fini(struct lb_outlines *o);

/* Returns an array with the outlines of <config>. NULL: out of memory. */
json_t *lb_outlines_write(const struct lb_config *config);

/* The outlines that were printed last, for each rule. Start from zeros. */
struct lb_outline_texts {
	struct lb_outline_text *all;
	size_t count;
};
/*
 * Prints the same list as JSON, with a line for each rule. Only the rules that <texts> lacks are
 * outlined. Returns 0 or -ENOMEM.
 */
int lb_outlines_print(struct lb_outline_texts *texts, const struct lb_config *config, FILE *out);
void lb_outline_texts_fini(struct lb_outline_texts *texts);

/* Reads such an array, and borrows its names. Returns 0, -EINVAL or -ENOMEM. */
int lb_outlines_read(struct lb_outlines *o, const json_t *list);

/* Whether two rules have an address in common, or two routes a server name or all conditions. */
bool lb_outlines_share_clients(const struct lb_outline *a, const struct lb_outline *b);
bool lb_outlines_share_backends(const struct lb_outline *a, const struct lb_outline *b);
bool lb_outlines_have_same_backends(const struct lb_outline *a, const struct lb_outline *b);

#endif
