/* SPDX-License-Identifier: MIT */
/*
 * See timeouts.h. The program changes a flow while this file reads it. That does no harm: the
 * program checks the time again, and a SYN too many is only a retransmission.
 */
#include "tcp/nat/timeouts.h"

#include <sys/param.h>

/* Most SYNs that are repeated in one event-loop iteration: each takes a system call. */
#define REMIND_MAX 512u
/* A flow is watched from so long before its time. The list may thus have it more than once. */
#define AHEAD_NS (LB_NAT_REPORTED_MS * 1000000ull)

static bool timeouts_is_waiting(const struct lb_nat_timeouts *t, const struct lb_nat_timeout *flow)
{
	const struct lb_graft *g = lb_graft_table_entry(t->table, flow->entry);

	return __atomic_load_n(&g->stage, __ATOMIC_ACQUIRE) == LB_GRAFT_OPENING &&
	       g->accept_ns == flow->accept_ns;
}

static uint64_t timeouts_due_ns(const struct lb_nat_timeouts *t, const struct lb_nat_timeout *flow)
{
	const struct lb_nat_side *side = lb_nat_side(t->nat, flow->entry);
	uint32_t rule = __atomic_load_n(&side->rule, __ATOMIC_RELAXED);

	/* An earlier daemon has begun the flow, for a rule that this one lacks. */
	if (rule >= LB_NAT_RULES_MAX)
		return UINT64_MAX;
	return MAX(side->sent_ns, flow->reminded_ns) +
	       lb_nat_takeover_ms(lb_nat_rule(t->nat, rule)->silent_ms) * 1000000ull;
}

void lb_nat_timeouts_add(struct lb_nat_timeouts *t, uint32_t entry, uint64_t now_ns)
{
	const struct lb_nat_timeout flow = {
		.entry = entry, .accept_ns = lb_graft_table_entry(t->table, entry)->accept_ns};

	if (t->count < LB_NAT_TIMEOUTS_MAX && timeouts_is_waiting(t, &flow) &&
	    timeouts_due_ns(t, &flow) < now_ns + AHEAD_NS)
		t->all[t->count++] = flow;
}

void lb_nat_timeouts_check(struct lb_nat_timeouts *t, uint64_t now_ns)
{
	uint32_t kept = 0, reminded = 0;

	for (uint32_t i = 0; i < t->count; i++) {
		struct lb_nat_timeout flow = t->all[i];

		if (!timeouts_is_waiting(t, &flow))
			continue;
		if (now_ns > timeouts_due_ns(t, &flow) && reminded++ < REMIND_MAX) {
			flow.reminded_ns = now_ns;
			lb_nat_remind(t->nat, flow.entry);
		}
		t->all[kept++] = flow;
	}
	t->count = kept;
}
