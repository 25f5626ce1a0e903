/* SPDX-License-Identifier: MIT */
/*
 * Evaluates the conditions of a frontend that answers by itself. They ask for the request's path
 * and for the number of servers that are up. For a given path, only the latter remains.
 */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_HEALTH_CONDITION_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_HEALTH_CONDITION_H

#include "tools/lb-import/statement.h"

/* <backend> has fewer than <servers> usable servers; with <negated>, at least so many. */
struct lb_health_term {
	const char *backend;
	uint64_t servers;
	bool negated;
};

/* One of the clauses must hold. Each is a struct lb_array of terms that must all hold. */
struct lb_health_condition {
	struct lb_array clauses;
	bool unknown; /* it depends on something else; <clauses> mean nothing then */
};

struct lb_health_condition lb_health_constant(struct lb_job *job, bool value);
bool lb_health_is_false(struct lb_health_condition c);
bool lb_health_is_true(struct lb_health_condition c);
struct lb_health_condition lb_health_or(struct lb_job *job, struct lb_health_condition a,
					struct lb_health_condition b);
struct lb_health_condition lb_health_and(struct lb_job *job, struct lb_health_condition a,
					 struct lb_health_condition b);
struct lb_health_condition lb_health_not(struct lb_job *job, struct lb_health_condition c);

/* Whether <pattern> matches all paths of <paths>. Both are patterns of `path` in lb.yaml. */
bool lb_health_covers(const char *pattern, const char *paths);
/*
 * The `if` or `unless` of <s>, for the paths that match <paths> and no more specific pattern. The
 * patterns that it asks for are added to <patterns>, unless that is NULL.
 */
struct lb_health_condition lb_health_condition_of(const struct lb_stmt *s, const char *paths,
						  struct lb_array *patterns);

#endif
