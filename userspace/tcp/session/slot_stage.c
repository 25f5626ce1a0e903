/* SPDX-License-Identifier: MIT */
/*
 * See slot_stage.h. The stage comes after admission, so a denied client takes no slot. It comes
 * before TLS, so a client beyond the limit costs no handshake. Bytes that a waiting client has sent
 * stay in its socket.
 */
#include "tcp/session/slot_stage.h"

#include <errno.h>
#include <sys/param.h>

#include "rule/limits/client_key.h"
#include "rule/limits/rule_limit.h"
#include "tcp/session/closed_client.h"

/* The end of a wait without a time limit. */
#define NEVER UINT64_MAX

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

void lb_slot_leave(struct lb_session *s)
{
	if (s->awaits_slot)
		(void)lb_slots_end_wait(&s->slots, &s->waiter);
	lb_slots_release(&s->slots, &s->client);
}
