/* SPDX-License-Identifier: MIT */
/*
 * Decides when a check that is due may run. Two limits apply:
 *
 * - Each check has a descriptor, so only lb_check_slots_most() run at a time.
 * - Checks that begin together share one thread. Too many would time out while they wait for it. So
 *   the YOUNG ones have a lower limit. A check that lasts longer than LB_CHECK_YOUNG_MS waits for
 *   its backend, and leaves that limit.
 *
 * Under both limits, a rule gets another slot only while it has fewer than are free. So one rule
 * takes half of them at most, two take a third each, and a rule with few checks finds one at once.
 *
 * This file knows no descriptor and no clock. The owner's thread only.
 */
#ifndef LB_BACKEND_CHECK_SLOTS_H
#define LB_BACKEND_CHECK_SLOTS_H

#include <stdint.h>

#include "base/list.h"

#define LB_CHECK_YOUNG_MAX 512u
#define LB_CHECK_YOUNG_MS  500u
/* Rules beyond this number count together with earlier ones. */
#define LB_CHECK_SHARES 1024u

/* What one rule has. */
struct lb_check_share {
	struct lb_list node;    /* in lb_check_slots.waiting, while a check waits */
	struct lb_list waiting; /* its checks, the oldest one first */
	uint32_t running, young;
};

/* The place of one backend's checks. */
struct lb_check_slot {
	struct lb_list node; /* in lb_check_share.waiting */
	struct lb_check_share *share;
	bool running, young;
};

struct lb_check_slots {
	uint32_t most, running, young;
	struct lb_list waiting; /* shares; they take turns */
	struct lb_check_share shares[LB_CHECK_SHARES];
};

/* Returns how many checks may run in a process that may have so many <descriptors>. */
uint32_t lb_check_slots_most(uint64_t descriptors);

void lb_check_slots_init(struct lb_check_slots *all, uint32_t most);
/* <rule> is the index of the rule. */
void lb_check_slot_init(struct lb_check_slots *all, struct lb_check_slot *s, uint32_t rule);

/* Lets <s> wait for lb_check_slots_next(). It must neither wait nor run. */
void lb_check_slot_ask(struct lb_check_slots *all, struct lb_check_slot *s);
/* Returns a slot that has waited and runs from now on; NULL: none may. */
struct lb_check_slot *lb_check_slots_next(struct lb_check_slots *all);
/* The check is no longer young. */
void lb_check_slot_age(struct lb_check_slots *all, struct lb_check_slot *s);
/* The check neither waits nor runs any more. */
void lb_check_slot_release(struct lb_check_slots *all, struct lb_check_slot *s);

/* Whether the check waits or runs. */
static inline bool lb_check_slot_is_taken(const struct lb_check_slot *s)
{
	return s->running || !lb_list_empty(&s->node);
}

#endif
