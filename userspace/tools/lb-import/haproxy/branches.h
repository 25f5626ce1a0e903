/* SPDX-License-Identifier: MIT */
/* HAProxy's conditional blocks: `.if`, `.elif`, `.else` and `.endif`. */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_BRANCHES_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_BRANCHES_H

#include "tools/lb-import/statement.h"

#define LB_HAPROXY_BRANCHES_MAX 100 /* open blocks, as in HAProxy */

/* The blocks that are open in one file. Start from {.root = root}. */
struct lb_haproxy_branches {
	const struct lb_stmt *root;
	struct lb_haproxy_block {
		const struct lb_stmt *opened;
		const struct lb_stmt *guess; /* a condition that the tool cannot know, or NULL */
		bool counts;                 /* the present branch is read */
		bool is_over;                /* no later branch is read */
	} open[LB_HAPROXY_BRANCHES_MAX];
	size_t depth;
};

/* Whether the next line is in no branch that is left out. */
bool lb_haproxy_branches_count(const struct lb_haproxy_branches *b);
/* Takes each <line> of the file. False: it is a directive like `.if`, or is left out. */
bool lb_haproxy_branches_pass(struct lb_haproxy_branches *b, const struct lb_stmt *line);
void lb_haproxy_branches_end(const struct lb_haproxy_branches *b);

/* The value of a variable for <s>, after the file's `setenv` and `presetenv`. NULL: it is unset. */
const char *lb_haproxy_getenv(const struct lb_stmt *root, const struct lb_stmt *s,
			      const char *name);

#endif
