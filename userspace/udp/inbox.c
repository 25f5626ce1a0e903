/* SPDX-License-Identifier: MIT */
/* See inbox.h. */
#include "udp/inbox.h"

#include <stdlib.h>
#include <string.h>

#include "udp/shard.h"

/* A letter weighs so much more than its payload. A socket's buffer counts about the same. */
#define LETTER_WEIGHT 1024u
/* A few milliseconds of work. */
#define FULL_WEIGHT (512u << 10)
/* Answers are read even then, but an inbox holds no more than two sockets would. */
#define OVERFULL_WEIGHT (16u << 20)
#define RETRY_MS        1u

_Static_assert(LB_UDP_SHARDS_MAX <= 32, "<to_wake> has a bit for each shard");

static uint64_t inbox_weight(const struct lb_udp *u)
{
	return __atomic_load_n(&u->inbox.weight, __ATOMIC_SEQ_CST);
}

bool lb_udp_inbox_is_empty(const struct lb_udp *u)
{
	return !inbox_weight(u);
}

bool lb_udp_inboxes_are_full(const struct lb_udp *u)
{
	lb_udp_for_each_shard (s, u)
		if (inbox_weight(s) >= FULL_WEIGHT)
			return true;
	return false;
}

bool lb_udp_post(struct lb_udp *from, struct lb_udp *to, const struct lb_udp_letter *l)
{
	struct lb_udp_inbox *in = &to->inbox;
	struct lb_udp_letter *copy =
		inbox_weight(to) < OVERFULL_WEIGHT ? malloc(sizeof(*l) + l->message.bytes) : NULL;

	if (!copy)
		return false;
	*copy = *l;
	if (l->message.data)
		copy->message.data = memcpy(copy + 1, l->message.data, l->message.bytes);
	__atomic_fetch_add(&in->weight, LETTER_WEIGHT + l->message.bytes, __ATOMIC_SEQ_CST);
	copy->next = __atomic_load_n(&in->posted, __ATOMIC_RELAXED);
	while (!__atomic_compare_exchange_n(&in->posted, &copy->next, copy, true, __ATOMIC_SEQ_CST,
					    __ATOMIC_RELAXED))
		continue;
	from->inbox.to_wake |= 1u << to->index;
	lb_udp_flush_soon(from);
	return true;
}

static void inbox_on_wake(void *arg)
{
	struct lb_udp *u = arg;

	__atomic_store_n(&u->inbox.is_woken, false, __ATOMIC_SEQ_CST);
	(void)lb_udp_inbox_run(u);
}

static bool inbox_wake(struct lb_udp *to)
{
	if (__atomic_exchange_n(&to->inbox.is_woken, true, __ATOMIC_SEQ_CST) ||
	    !lb_loop_post(to->loop, inbox_on_wake, to))
		return true;
	__atomic_store_n(&to->inbox.is_woken, false, __ATOMIC_SEQ_CST);
	return false;
}

static void inbox_retry_soon(struct lb_udp *u)
{
	if (!u->inbox.retry.armed)
		lb_timer_start(u->loop, &u->inbox.retry, RETRY_MS);
}

void lb_udp_wake_others(struct lb_udp *u)
{
	/* A halt ends with empty inboxes. */
	if (u->common->is_halted)
		u->inbox.to_wake = 0;
	for (uint32_t left = u->inbox.to_wake; left; left &= left - 1) {
		int i = __builtin_ctz(left);

		if (inbox_wake(u->common->shards[i]))
			u->inbox.to_wake &= ~(1u << i);
		else
			inbox_retry_soon(u);
	}
}

/* Returns the letters that were posted, oldest first. */
static struct lb_udp_letter *inbox_take(struct lb_udp_inbox *in)
{
	struct lb_udp_letter *newest = __atomic_exchange_n(&in->posted, NULL, __ATOMIC_SEQ_CST);
	struct lb_udp_letter *oldest = NULL;

	while (newest) {
		struct lb_udp_letter *l = newest;

		newest = l->next;
		l->next = oldest;
		oldest = l;
	}
	return oldest;
}

static bool inbox_handle_taken(struct lb_udp *u)
{
	struct lb_udp_inbox *in = &u->inbox;
	uint64_t weight = 0;

	while (in->taken && in->taken->fn(u, in->taken)) {
		struct lb_udp_letter *l = in->taken;

		weight += LETTER_WEIGHT + l->message.bytes;
		in->taken = l->next;
		l->next = in->handled;
		in->handled = l;
	}
	if (weight) {
		__atomic_fetch_sub(&in->weight, weight, __ATOMIC_SEQ_CST);
		lb_udp_flush_soon(u);
	}
	if (in->taken)
		inbox_retry_soon(u);
	return !in->taken;
}

bool lb_udp_inbox_run(struct lb_udp *u)
{
	if (lb_udp_inbox_is_empty(u))
		return true;
	if (!inbox_handle_taken(u))
		return false;
	u->inbox.taken = inbox_take(&u->inbox);
	return inbox_handle_taken(u);
}

static void inbox_on_retry(struct lb_timer *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, inbox.retry);

	(void)lb_udp_inbox_run(u);
	lb_udp_wake_others(u);
}

static void inbox_free_all(struct lb_udp_letter **first)
{
	while (*first) {
		struct lb_udp_letter *l = *first;

		*first = l->next;
		free(l);
	}
}

void lb_udp_inbox_tidy(struct lb_udp *u)
{
	inbox_free_all(&u->inbox.handled);
}

void lb_udp_inbox_init(struct lb_udp *u)
{
	lb_timer_init(&u->inbox.retry, inbox_on_retry);
}

void lb_udp_inbox_fini(struct lb_udp *u)
{
	inbox_free_all(&u->inbox.handled);
	inbox_free_all(&u->inbox.taken);
	inbox_free_all(&u->inbox.posted);
}
