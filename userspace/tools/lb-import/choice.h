/* SPDX-License-Identifier: MIT */
/*
 * A value that depends on the client, as a list of cases in which the first match wins. The last
 * case matches every client. Conditions, maps and the routes of a rule are all such choices. Order
 * says what a match cannot: "not A" is a case for A, followed by a case for all.
 *
 * A choice never changes, so several can share their last cases. Values are compared as pointers.
 */
#ifndef LB_IMPORT_CHOICE_H
#define LB_IMPORT_CHOICE_H

#include "tools/lb-import/when.h"

struct lb_choice {
	struct lb_when when;
	const void *value;
	const struct lb_stmt *from;
	const struct lb_choice *next;
};

#define lb_choice_each(c, choice) for (const struct lb_choice *c = (choice); c; c = c->next)

/* <value> for every client. */
const struct lb_choice *lb_choice_always(const struct lb_stmt *from, const void *value);
/* <value> for the clients of <when>, and <otherwise> for the others. */
const struct lb_choice *lb_choice_case(const struct lb_stmt *from, struct lb_when when,
				       const void *value, const struct lb_choice *otherwise);
/* Lets the choice that <then> returns for each case decide about the clients of that case. */
const struct lb_choice *lb_choice_then(const struct lb_choice *choice,
				       const struct lb_choice *(*then)(void *context,
								       const struct lb_choice *c),
				       void *context);
/* The same choice without the cases that change nothing. */
const struct lb_choice *lb_choice_simplify(const struct lb_choice *choice);

/* A condition is a choice whose value is NULL where it does not hold. */
const struct lb_choice *lb_choice_truth(const struct lb_stmt *from, bool holds);
/* The condition that holds for the clients of <when>. */
const struct lb_choice *lb_choice_test(const struct lb_stmt *from, struct lb_when when);
const struct lb_choice *lb_choice_if(const struct lb_choice *condition, const struct lb_choice *yes,
				     const struct lb_choice *no);
/* The addresses for which <condition> holds. False: it depends on more than the address. */
bool lb_choice_clients(const struct lb_choice *condition, struct lb_clients *ret);
/* The first case that needs data from the client, or NULL. */
const struct lb_choice *lb_choice_reads_data(const struct lb_choice *choice);

#endif
