/* SPDX-License-Identifier: MIT */
/* See drain_plan.h. */
#include "backend/failover/drain_plan.h"

#include <sys/param.h>

static uint64_t plan_left_ms(uint64_t until_ms, uint64_t now_ms)
{
	return until_ms >= LB_DRAIN_OPEN ? until_ms : until_ms - MIN(until_ms, now_ms);
}

void lb_drain_plan_set(struct lb_drain_plan *p, const struct lb_drain_terms *t, uint64_t now_ms)
{
	p->until_ms = t->deadline_ms + (t->deadline_ms < LB_DRAIN_OPEN - now_ms ? now_ms : 0);
	p->idle_ms = t->idle_ms;
	p->wait_until_ms = MAX(p->wait_until_ms, now_ms + t->wait_ms);
}

struct lb_drain_terms lb_drain_plan_terms(const struct lb_drain_plan *p, uint64_t now_ms)
{
	return (struct lb_drain_terms){.deadline_ms = plan_left_ms(p->until_ms, now_ms),
				       .idle_ms = p->idle_ms,
				       .wait_ms = plan_left_ms(p->wait_until_ms, now_ms)};
}

void lb_drain_plan_await(struct lb_drain_plan *p, uint64_t wait_ms, uint64_t work_ms,
			 uint64_t now_ms)
{
	p->wait_until_ms = MAX(p->wait_until_ms, now_ms + wait_ms);
	if (wait_ms <= LB_DRAIN_LAST_MS + work_ms)
		p->hurry_until_ms = MAX(p->hurry_until_ms, now_ms + wait_ms);
}

uint64_t lb_drain_plan_silence_ms(const struct lb_drain_plan *p, uint64_t usual_ms, uint64_t now_ms)
{
	if (p->idle_ms)
		return p->idle_ms;
	if (p->until_ms == LB_DRAIN_NEVER)
		return LB_DRAIN_NEVER;
	if (now_ms < p->hurry_until_ms || p->until_ms <= now_ms + LB_DRAIN_LAST_MS)
		return LB_DRAIN_ENDS;
	if (now_ms < p->wait_until_ms || p->until_ms != LB_DRAIN_OPEN)
		return LB_DRAIN_NEVER;
	return usual_ms ?: LB_DRAIN_NEVER;
}
