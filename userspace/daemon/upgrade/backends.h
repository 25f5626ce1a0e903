/* SPDX-License-Identifier: MIT */
/*
 * Carries what is known of backends, and what lbctl has changed, to the next daemon. Rules and
 * backends are found by name, and backends also by address. Main thread; waits for the thread that
 * watches the backends.
 */
#ifndef LB_UPGRADE_BACKENDS_H
#define LB_UPGRADE_BACKENDS_H

#include <jansson.h>

struct lb_backends;
struct lb_rule;

#define LB_TAKEOVER_FULL_NAME_MAX 512u
/* Writes the name by which the next daemon finds <rule>: "RULE" or "RULE/ROUTE". Returns <name>. */
const char *lb_takeover_full_name(const struct lb_rule *rule, char name[LB_TAKEOVER_FULL_NAME_MAX]);

/*
 * Returns a new object with what is known of the backends of all rules that are served; NULL: out
 * of memory.
 */
json_t *lb_takeover_backends_write(struct lb_backends *b);
/*
 * Takes over what the previous daemon has written to <all>. A weight or drain that lbctl has
 * changed counts only if the files of both daemons say the same about it. Values that are not
 * understood are ignored.
 */
void lb_takeover_backends_read(struct lb_backends *b, const json_t *all);

#endif
