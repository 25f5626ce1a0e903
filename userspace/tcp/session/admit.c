/* SPDX-License-Identifier: MIT */
/*
 * See admit.h. This stage runs before anything expensive: a backend never hears of a client that is
 * refused here. Checks that cost the client nothing come first: only a client that passes all
 * others spends a token of the rate limit.
 */
#include "tcp/session/admit.h"

#include "base/cleanup.h"
#include "base/clock.h"
#include "kernel/admission/admit.h"
#include "rule/limits/rate_limit.h"
#include "rule/refusal.h"
#include "tcp/nat/rates.h"
#include "tcp/session/session_graft.h"

/*
 * Makes the kernel refuse new connections until the rate limit has a token again: those of the
 * client, or those of all clients of the rule. Returns how many it has refused since the last time.
 */
static uint32_t admit_tell_kernel(const struct lb_session *s, enum lb_rate_limit_verdict verdict,
				  uint64_t until_ns)
{
	struct lb_admit *admit = __atomic_load_n(&s->rule->admit, __ATOMIC_ACQUIRE);

	if (!admit)
		return 0;
	if (verdict == LB_RATE_LIMIT_CLIENT)
		return lb_admit_refuse(admit, s->rule->index, &s->client, until_ns);
	return lb_admit_refuse_rule(admit, s->rule->index, until_ns);
}

static bool admit_has_token(struct lb_session *s)
{
	struct lb_rate_limit *limit = __atomic_load_n(&s->rule->rate_limit, __ATOMIC_ACQUIRE);
	struct lb_nat *nat = __atomic_load_n(&s->rule->nat_rates, __ATOMIC_ACQUIRE);
	enum lb_rate_limit_verdict verdict;
	uint64_t now_ns, until_ns;

	if (!limit || s->has_token)
		return true;
	now_ns = lb_clock_ns();
	verdict = nat ? lb_nat_rate_take(nat, s->rule->index, limit, &s->client, now_ns, &until_ns)
		      : lb_rate_limit_take(limit, &s->client, now_ns, &until_ns);
	if (verdict == LB_RATE_LIMIT_TAKEN)
		return true;
	lb_rate_limit_missed(limit, &s->client, verdict, admit_tell_kernel(s, verdict, until_ns));
	return false;
}

static enum lb_step admit_refuse_session(struct lb_session *s, enum lb_reason reason)
{
	s->reason = reason;
	return LB_STEP_CLOSE;
}

enum lb_step lb_admit_enter(struct lb_session *s)
{
	enum lb_reason reason;

	if (lb_rule_refuses(s->rule, &s->client, &reason))
		return admit_refuse_session(s, reason);
	if (!lb_slots_take_client(&s->slots, &s->client, lb_loop_now_ns(s->env->carrier.loop)))
		return admit_refuse_session(s, LB_REASON_CLIENT_LIMIT);
	if (!admit_has_token(s))
		return admit_refuse_session(s, LB_REASON_RATE_LIMITED);
	s->passed = true;
	return LB_STEP_NEXT;
}

void lb_admit_count_client(struct lb_session *s)
{
	/* A session that has not passed yet will be counted in the admit stage. */
	if (!s->passed && !s->carrying)
		return;
	lb_session_take_slots_back(s);
	lb_slots_adopt_client(&s->slots, &s->client);
	if (!s->vacated && s->pair.carrier == &lb_graft)
		lb_session_lend_slots(s);
}
