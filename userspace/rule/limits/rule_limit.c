/* SPDX-License-Identifier: MIT */
/*
 * See rule_limit.h. Without a limit, <used> changes without the lock. Such a change reads <is_set>
 * afterwards, and lb_rule_limit_set() reads <used> after it has written <is_set>. So one of the two
 * tells the kernel's program and the queue.
 *
 * The lock is taken after that of cluster/limits, and before those of the wakeup queues.
 */
#include "rule/limits/rule_limit.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "rule/limits/rule_limit_state.h"

static pthread_mutex_t rule_limit_lock = PTHREAD_MUTEX_INITIALIZER;

static uint32_t rule_limit_used(const struct lb_rule_limit *l)
{
	return __atomic_load_n(&l->used, __ATOMIC_SEQ_CST);
}

static bool rule_limit_is_set(const struct lb_rule_limit *l)
{
	return __atomic_load_n(&l->is_set, __ATOMIC_SEQ_CST);
}

/* --- under the lock --------------------------------------------------------------------------- */

uint32_t lb_rule_limit_own_slots(const struct lb_rule_limit *l)
{
	if (!l->max)
		return UINT32_MAX;
	if (!l->limits)
		return l->max;
	return l->shared ? l->share : lb_limits_own(l->limits, l->max);
}

/* Number of slots that the rule may use now. */
static uint32_t rule_limit_slots(const struct lb_rule_limit *l)
{
	return MIN(lb_rule_limit_own_slots(l), l->members_count ? l->allowance : UINT32_MAX);
}

/* To the program a limit of 0 means that there is none, so a rule without slots has a taken one. */
void lb_rule_limit_publish(const struct lb_rule_limit *l)
{
	uint32_t slots = rule_limit_slots(l);

	if (!l->nat)
		return;
	__atomic_store_n(&l->nat->entry->used, rule_limit_used(l) + !slots, __ATOMIC_RELEASE);
	__atomic_store_n(&l->nat->entry->limit, l->is_set ? MAX(slots, 1) : 0, __ATOMIC_RELEASE);
	__atomic_store_n(&l->nat->entry->limit_queued,
			 l->queue.count || lb_shared_limits_are_awaited(l), __ATOMIC_RELAXED);
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
}

/*
 * A flow that the daemon takes over from the program is in <used> before it leaves the program's
 * count, so that one is read first.
 */
uint64_t lb_rule_limit_count(const struct lb_rule_limit *l)
{
	uint64_t of_program = l->nat && l->is_set ? l->nat->count(l->nat) : 0;

	return of_program + rule_limit_used(l);
}

/* Takes a slot if the rule has one. The protocol is that of LIMITS in lb/nat_rule.h. */
static bool rule_limit_take_own(struct lb_rule_limit *l)
{
	uint32_t slots = rule_limit_slots(l);

	if (rule_limit_used(l) >= slots)
		return false;
	__atomic_fetch_add(&l->used, 1, __ATOMIC_SEQ_CST);
	lb_rule_limit_publish(l);
	if (lb_rule_limit_count(l) <= slots)
		return true;
	__atomic_fetch_sub(&l->used, 1, __ATOMIC_SEQ_CST);
	lb_rule_limit_publish(l);
	return false;
}

static bool rule_limit_take_free(struct lb_rule_limit *l)
{
	while (!rule_limit_take_own(l))
		if (!lb_shared_limits_grow(l))
			return false;
	return true;
}

bool lb_rule_limit_serve_one(struct lb_rule_limit *l)
{
	struct lb_waiter *w = lb_select_queue_next(&l->queue, NULL);

	if (!w || !rule_limit_take_free(l))
		return false;
	lb_select_queue_serve(&l->queue, w);
	lb_rule_limit_publish(l);
	w->state = LB_WAITER_GRANTED;
	lb_wakeup_queue_add(w->wakeups, w);
	return true;
}

/* Publishes a change, and gives the slots that are free to waiting clients. */
static void rule_limit_settle(struct lb_rule_limit *l)
{
	lb_rule_limit_publish(l);
	while (!lb_shared_limits_are_awaited(l) && lb_rule_limit_serve_one(l))
		;
	lb_shared_limits_serve(l);
}

/* --- slots ------------------------------------------------------------------------------------ */

void lb_rule_limit_look_again(struct lb_rule_limit *l)
{
	if (!l || !rule_limit_is_set(l))
		return;
	pthread_mutex_lock(&rule_limit_lock);
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
}

bool lb_rule_limit_take(struct lb_rule_limit *l)
{
	bool taken;

	if (!l || !rule_limit_is_set(l)) {
		lb_rule_limit_adopt(l);
		return true;
	}
	pthread_mutex_lock(&rule_limit_lock);
	/* The program may have ended connections of which the queue has not heard yet. */
	if (l->queue.count || lb_shared_limits_are_awaited(l))
		rule_limit_settle(l);
	taken = !l->queue.count && rule_limit_take_free(l);
	l->refused += !taken;
	pthread_mutex_unlock(&rule_limit_lock);
	return taken;
}

void lb_rule_limit_adopt(struct lb_rule_limit *l)
{
	if (!l)
		return;
	__atomic_fetch_add(&l->used, 1, __ATOMIC_SEQ_CST);
	if (!rule_limit_is_set(l))
		return;
	pthread_mutex_lock(&rule_limit_lock);
	/* The other rules of a shared limit must not use this slot as well. */
	if (l->members_count && rule_limit_used(l) > l->allowance)
		(void)lb_shared_limits_grow(l);
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
}

void lb_rule_limit_release(struct lb_rule_limit *l)
{
	if (!l)
		return;
	__atomic_fetch_sub(&l->used, 1, __ATOMIC_SEQ_CST);
	lb_rule_limit_look_again(l);
}

struct lb_limit_usage lb_rule_limit_usage(struct lb_rule_limit *l)
{
	struct lb_limit_usage usage;

	pthread_mutex_lock(&rule_limit_lock);
	usage = (struct lb_limit_usage){.used = lb_rule_limit_count(l),
					.max = lb_rule_limit_own_slots(l),
					.waiting = l->queue.count,
					.shared = l->limits};
	if (l->members_count) {
		uint64_t most = usage.used + lb_shared_limits_unused(l);

		usage.max = MIN(usage.max, most);
	}
	pthread_mutex_unlock(&rule_limit_lock);
	return usage;
}

/* --- the queue -------------------------------------------------------------------------------- */

int lb_rule_limit_wait(struct lb_rule_limit *l, struct lb_waiter *w, uint32_t max)
{
	int err;

	pthread_mutex_lock(&rule_limit_lock);
	err = l->queue.count < max || w->has_place ? lb_select_queue_add(&l->queue, w) : -ENOSPC;
	if (!err) {
		w->state = LB_WAITER_QUEUED;
		/* A slot may have become free since the worker asked. */
		rule_limit_settle(l);
	}
	pthread_mutex_unlock(&rule_limit_lock);
	return err;
}

bool lb_rule_limit_dequeue(struct lb_rule_limit *l, struct lb_waiter *w)
{
	bool granted;

	pthread_mutex_lock(&rule_limit_lock);
	granted = w->state == LB_WAITER_GRANTED;
	if (granted)
		lb_wakeup_queue_remove(w->wakeups, w);
	else
		lb_select_queue_remove(&l->queue, w);
	w->state = LB_WAITER_OUT;
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
	return granted;
}

uint32_t lb_rule_limit_waiting(const struct lb_rule_limit *l)
{
	return l ? __atomic_load_n(&l->queue.count, __ATOMIC_RELAXED) : 0;
}

/* --- a limit that several nodes share --------------------------------------------------------- */

/*
 * Starts to lease quota once half of this node's part is in use. Other nodes may have started
 * earlier.
 */
static void rule_limit_look(struct lb_limits_holder *h, struct lb_limits *limits, bool strangers,
			    uint64_t now_us)
{
	struct lb_rule_limit *l = lb_container_of(h, struct lb_rule_limit, holder);
	struct lb_share_label label = {.kind = LB_SHARE_RULE_CONNECTIONS};
	struct lb_share_ask ask = {.label = &label};
	bool near;

	memcpy(label.rule, h->rule, sizeof(label.rule));
	ask.key = lb_share_key(&label);
	pthread_mutex_lock(&rule_limit_lock);
	l->refused_before = MAX(l->refused, l->queue.count);
	l->refused = 0;
	ask.limit.most = l->max;
	near = l->refused_before || lb_rule_limit_count(l) * 2 >= lb_limits_own(limits, l->max);
	l->shared = l->max && lb_limits_follow(limits, &ask, near, now_us) && l->shared;
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
}

static void rule_limit_use(struct lb_limits_holder *h, const struct lb_share_label *label,
			   uint32_t max, struct lb_share_use *ret)
{
	struct lb_rule_limit *l = lb_container_of(h, struct lb_rule_limit, holder);

	pthread_mutex_lock(&rule_limit_lock);
	l->shared = true;
	l->share = max;
	lb_rule_limit_publish(l);
	ret->most = l->max;
	ret->used += (uint32_t)lb_rule_limit_count(l);
	ret->wanted = l->refused_before;
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
}

void lb_rule_limit_share(struct lb_rule_limit *l, struct lb_limits *limits, const char *rule)
{
	if (limits == l->limits)
		return;
	if (l->limits)
		lb_limits_remove_holder(l->limits, &l->holder);
	pthread_mutex_lock(&rule_limit_lock);
	l->limits = limits;
	l->shared = false;
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
	if (!limits)
		return;
	l->holder = (struct lb_limits_holder){
		.kind = LB_SHARE_RULE_CONNECTIONS, .use = rule_limit_use, .look = rule_limit_look};
	/* The schema keeps a rule's name below this size. */
	(void)snprintf(l->holder.rule, sizeof(l->holder.rule), "%s", rule);
	lb_limits_add_holder(limits, &l->holder);
}

/* --- create, change and free ------------------------------------------------------------------ */

void lb_rule_limit_set_nat(struct lb_rule_limit *l, const struct lb_rule_limit_nat *nat)
{
	if (!l)
		return;
	pthread_mutex_lock(&rule_limit_lock);
	l->nat = nat;
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
}

int lb_rule_limit_set(struct lb_rule_limit *l, const struct lb_rule_config *config)
{
	int err;

	pthread_mutex_lock(&rule_limit_lock);
	l->max = config->max_connections;
	__atomic_store_n(&l->is_set, lb_config_has_rule_limit(config), __ATOMIC_SEQ_CST);
	err = lb_shared_limits_join(l, config);
	rule_limit_settle(l);
	pthread_mutex_unlock(&rule_limit_lock);
	return err;
}

int lb_rule_limit_new(struct lb_rule_limit **ret, const struct lb_rule_config *config)
{
	LB_AUTO(lb_rule_limit_free) struct lb_rule_limit *l = calloc(1, sizeof(*l));
	int err;

	if (!l)
		return -ENOMEM;
	lb_select_queue_init(&l->queue);
	err = lb_rule_limit_set(l, config);
	if (!err)
		*ret = LB_TAKE_PTR(l);
	return err;
}

void lb_rule_limit_free(struct lb_rule_limit **pl)
{
	struct lb_rule_limit *l = LB_TAKE_PTR(*pl);

	if (!l)
		return;
	lb_rule_limit_share(l, NULL, NULL);
	pthread_mutex_lock(&rule_limit_lock);
	lb_shared_limits_release(l);
	pthread_mutex_unlock(&rule_limit_lock);
	lb_select_queue_fini(&l->queue);
	free(l);
}
