/* SPDX-License-Identifier: MIT */
/*
 * See admit.h. The admit stage runs before anything expensive: a backend never hears of a client
 * that is refused here. Checks that cost the client nothing come first: only a client that passes
 * all others spends a token of the rate limit.
 *
 * The slot stage comes after it, so a denied client takes no slot. It comes before TLS, so a client
 * beyond the limit costs no handshake. Bytes that a waiting client has sent stay in its socket.
 */
#include "tcp/session/admit.h"

#include <errno.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "kernel/admission/admit.h"
#include "rule/limits/client_key.h"
#include "rule/limits/rate_limit.h"
#include "rule/limits/rule_limit.h"
#include "rule/refusal.h"
#include "tcp/nat/rates.h"
#include "tcp/session/closed_client.h"
#include "tcp/session/session_graft.h"

/* The end of a wait without a time limit. */
#define NEVER UINT64_MAX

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

/* The session has its slot. If it has to wait for a backend, that is a new wait. */
static enum lb_step slot_go_on(struct lb_session *s)
{
	s->wait_until_ms = 0;
	s->waiter.has_place = false;
	return LB_STEP_NEXT;
}

static enum lb_step slot_wait(struct lb_session *s)
{
	const struct lb_queue_config *queue = lb_config_rule_queue(s->rule->config);
	struct lb_loop *loop = s->env->carrier.loop;
	uint64_t now_ms = lb_loop_now_ms(loop);
	int err;

	s->reason = LB_REASON_RULE_LIMIT;
	if (!queue->max || lb_closed_client_is_dropped(s, queue))
		return LB_STEP_CLOSE;
	s->waiter.client = lb_client_hash(&s->client);
	s->waiter.wakeups = &s->env->wakeups;
	err = lb_rule_limit_wait(s->rule->limit, &s->waiter, queue->max);
	if (err) {
		s->reason = err == -ENOSPC ? LB_REASON_QUEUE_FULL : LB_REASON_FULL;
		return LB_STEP_CLOSE;
	}
	s->awaits_slot = true;
	/* A waiter of an earlier daemon has its time already. */
	if (!s->wait_until_ms)
		s->wait_until_ms = queue->timeout_ms ? now_ms + queue->timeout_ms : NEVER;
	if (s->wait_until_ms != NEVER)
		lb_timer_start(loop, &s->timer, MAX(s->wait_until_ms, now_ms) - now_ms);
	else
		lb_timer_stop(loop, &s->timer);
	return LB_STEP_WAIT;
}

enum lb_step lb_slot_enter(struct lb_session *s)
{
	/* Only a waiter of an earlier daemon can have a slot already. */
	if (s->has_rule_slot)
		return LB_STEP_NEXT;
	return lb_slots_take_rule(&s->slots) ? slot_go_on(s) : slot_wait(s);
}

enum lb_step lb_slot_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	enum lb_step step = lb_session_client_waits(s, events);

	if (step == LB_STEP_WAIT &&
	    lb_closed_client_is_dropped(s, lb_config_rule_queue(s->rule->config)))
		return LB_STEP_CLOSE;
	return step;
}

enum lb_step lb_slot_end_wait(struct lb_session *s)
{
	struct lb_loop *loop = s->env->carrier.loop;

	lb_timer_stop(loop, &s->timer);
	s->awaits_slot = false;
	if (!lb_slots_end_wait(&s->slots, &s->waiter)) {
		s->reason = LB_REASON_QUEUE_TIMEOUT;
		return LB_STEP_CLOSE;
	}
	s->queued_ms = (uint32_t)((lb_loop_now_ns(loop) - s->accept_ns) / 1000000);
	/* The note of the path `nat` about this client may have expired in the meantime. */
	s->nat_why = __atomic_load_n(&s->rule->nat_why, __ATOMIC_RELAXED);
	if (!s->nat_why)
		s->nat_why = LB_WHY_BUSY;
	return slot_go_on(s);
}

void lb_slot_exit(struct lb_session *s)
{
	if (s->awaits_slot)
		(void)lb_slots_end_wait(&s->slots, &s->waiter);
	lb_slots_release(&s->slots, &s->client);
}
