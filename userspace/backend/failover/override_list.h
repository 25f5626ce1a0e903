/* SPDX-License-Identifier: MIT */
/*
 * All overrides (override.h) as a JSON array, which is saved and shown. An item has:
 *
 *   rule, backend   the rule's name, and `addr` of the entry; `name` if the entry has one
 *   address         only if the item is about one address of the entry. It follows the entry's item
 *   drain, disabled true or false, where that differs from the file, or from the address's entry
 *   deadline_ms     of a drain: real time since 1970, or "never"; none: only idle flows are closed
 *   close_idle_ms   of a drain: --close-idle, or "never"
 *   wait_until_ms   of a drain: the real time at which the last --wait for it ends
 *   own_terms       true in place of `drain` if the file drains the backend too, but a command has
 *                   replaced the deadline and the silence. They hold only while the file does so
 *   weight          where it differs. It holds only while the file has `file_weight`
 *
 * Any thread but the one that watches the backends, while that one runs, if nothing else is said.
 */
#ifndef LB_FAILOVER_OVERRIDE_LIST_H
#define LB_FAILOVER_OVERRIDE_LIST_H

#include <jansson.h>

#include "backend/failover/backends.h"

/* Returns the overrides of all rules; NULL: out of memory. */
json_t *lb_overrides_list(struct lb_backends *b);
/* Whether a rule that the committed <changes> have changed may have any. Skips the others. */
bool lb_overrides_may_have_returned(struct lb_backends *b, const struct lb_backends_change *changes,
				    size_t count);
/* Whether <list> is an array of well-formed items. Pure. */
bool lb_overrides_are_sound(const json_t *list);

/*
 * Brings a sound <list> into force, as far as its backends exist. A start calls the first function
 * before any thread runs, and a takeover in the watching thread, so that no client reaches a
 * drained backend. The second one then starts the drains themselves.
 */
void lb_overrides_mark(struct lb_backends *b, const json_t *list);
void lb_overrides_restore(struct lb_backends *b, const json_t *list);

/*
 * For a backend that has left its rule: the first adds its drain to <item>, and returns 0 or
 * -ENOMEM. The second begins the drain that <item> has, if any. The watching thread.
 */
int lb_overrides_put_drain(struct lb_backends *b, json_t *item, const struct lb_backend *backend);
void lb_overrides_resume_drain(struct lb_backends *b, const json_t *item,
			       const struct lb_rule *rule, struct lb_backend *backend);

/*
 * Ends the overrides of <rule> and its SNI routes, or of all rules if it is NULL. Unless <all>, it
 * takes no backend out of service. Returns 0 or -ENOMEM.
 */
int lb_overrides_revert(struct lb_backends *b, const char *rule, bool all);

/* Whether the rule or SNI route <name> is <rule> or a route of it. NULL stands for any rule. */
bool lb_rule_name_is_within(const char *name, const char *rule);

#endif
