/* SPDX-License-Identifier: MIT */
/* Says how a backend is, why, and since when. All views take their words from here. Any thread. */
#ifndef LB_FAILOVER_BACKEND_STATE_H
#define LB_FAILOVER_BACKEND_STATE_H

#include "backend/causes.h"

/* Size of the longest state, which has all words at once. */
#define LB_BACKEND_STATE_MAX 64

struct lb_backend_state {
	/* "up", or all reasons why it gets no new flows: "draining+down" */
	char state[LB_BACKEND_STATE_MAX];
	/* the same, followed by the troubles with which it still gets flows: "up+failing" */
	char condition[LB_BACKEND_STATE_MAX];
	char cause[4 * LB_CAUSE_MAX]; /* printable ASCII; "": nothing is wrong */
	uint64_t since_ms;            /* how long the condition has lasted */
};

/*
 * Describes the backend, or the entry without an address, that has <record>. <drains_by_file>: its
 * configuration has `drain: true`. Pure.
 */
void lb_backend_state_of(const struct lb_causes_record *record, bool drains_by_file,
			 uint64_t now_ms, struct lb_backend_state *ret);

#endif
