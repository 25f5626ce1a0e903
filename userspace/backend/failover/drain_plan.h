/* SPDX-License-Identifier: MIT */
/*
 * Decides when a drain closes the flows that look idle. No byte count tells a connection that rests
 * from one that waits for an answer. So where the operator has given a time, they live until just
 * before it ends. Pure: all times come from the caller.
 */
#ifndef LB_FAILOVER_DRAIN_PLAN_H
#define LB_FAILOVER_DRAIN_PLAN_H

#include <stdbool.h>
#include <stdint.h>

/* As a deadline: there is none, and idle flows are left alone. As a silence: none is enough. */
#define LB_DRAIN_NEVER UINT64_MAX
/* As a deadline: there is none, but idle flows are closed. */
#define LB_DRAIN_OPEN (UINT64_MAX - 1)
/* As a silence: a given time is nearly over, so the flows that look idle are closed now. */
#define LB_DRAIN_ENDS 0
/* "Nearly over" is this long before the end. */
#define LB_DRAIN_LAST_MS 1500u

/* What a command asks of a drain. */
struct lb_drain_terms {
	uint64_t deadline_ms; /* from now on, or LB_DRAIN_OPEN, or LB_DRAIN_NEVER */
	uint64_t idle_ms;     /* --close-idle: a silence, or LB_DRAIN_NEVER; 0: not given */
	uint64_t wait_ms;     /* so long a command still waits for the drain; 0: none does */
};

/* Whether <t> says what becomes of idle flows, whatever the times are. */
static inline bool lb_drain_terms_rule_idle(const struct lb_drain_terms *t)
{
	return t->idle_ms || t->deadline_ms == LB_DRAIN_NEVER;
}

struct lb_drain_plan {
	uint64_t until_ms;       /* the deadline, or LB_DRAIN_OPEN, or LB_DRAIN_NEVER */
	uint64_t idle_ms;        /* as in the terms */
	uint64_t wait_until_ms;  /* the latest end of a wait */
	uint64_t hurry_until_ms; /* the end of a wait that is nearly over */
};

/* Replaces the deadline and the silence. A wait never gets shorter. */
void lb_drain_plan_set(struct lb_drain_plan *p, const struct lb_drain_terms *t, uint64_t now_ms);
/* Returns the terms that continue <p> from <now_ms> on. */
struct lb_drain_terms lb_drain_plan_terms(const struct lb_drain_plan *p, uint64_t now_ms);

/*
 * Notes that a command still waits for <wait_ms>. It repeats this until it ends, so each of several
 * commands gets its result in time, and one that was interrupted hurries nothing. <work_ms> is how
 * long it takes to close the flows, and to do what follows.
 */
void lb_drain_plan_await(struct lb_drain_plan *p, uint64_t wait_ms, uint64_t work_ms,
			 uint64_t now_ms);
/* Returns how long it may take to close <flows>. One in the kernel takes up to 200 microseconds. */
static inline uint64_t lb_drain_work_ms(uint64_t flows)
{
	return flows / 4;
}

/*
 * Returns the silence after which a flow is closed now, or LB_DRAIN_NEVER, or LB_DRAIN_ENDS.
 * <usual_ms> is timeouts.drain_idle_ms, where 0 means never.
 */
uint64_t lb_drain_plan_silence_ms(const struct lb_drain_plan *p, uint64_t usual_ms,
				  uint64_t now_ms);

#endif
