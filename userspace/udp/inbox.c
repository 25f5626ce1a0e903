/* SPDX-License-Identifier: MIT */
/* See inbox.h. */
#include "udp/inbox.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "udp/shard.h"

/* A message weighs so much more than its payload. A socket's buffer counts about the same. */
#define MESSAGE_WEIGHT 1024u
/* A few milliseconds of work. */
#define FULL_WEIGHT (512u << 10)
/* A queue holds no more than two sockets would. */
#define OVERFULL_WEIGHT (16u << 20)
/* Its second half is only for flows that have less than this in it. */
#define MODEST_WEIGHT (16u << 10)
/* Few questions are set aside, because the listeners of a held rule are not read. */
#define ASIDE_WEIGHT (4u << 20)
/* The answers of one iteration: at least so many, and so many for each of its events. */
#define SLICE_LEAST     128u
#define SLICE_PER_EVENT 4u
#define RETRY_MS        1u

_Static_assert(LB_UDP_SHARDS_MAX <= 32, "<to_wake> has a bit for each shard");

/* The questions of one rule that are set aside, oldest first. */
struct lb_udp_aside {
	struct lb_udp_aside *next;
	const struct lb_rule *rule;
	struct lb_udp_inbox_message *first, **end;
};

static uint64_t inbox_weight(const struct lb_udp_queue *q)
{
	return __atomic_load_n(&q->weight, __ATOMIC_SEQ_CST);
}

static uint32_t inbox_weight_of(const struct lb_udp_inbox_message *msg)
{
	return MESSAGE_WEIGHT + msg->datagrams.bytes;
}

bool lb_udp_inbox_is_empty(const struct lb_udp *u)
{
	return !inbox_weight(&u->inbox.questions) && !inbox_weight(&u->inbox.answers) &&
	       !u->inbox.aside;
}

bool lb_udp_inboxes_have_answers(const struct lb_udp *u, uint32_t entry)
{
	return __atomic_load_n(&u->common->answers_weights[entry], __ATOMIC_SEQ_CST);
}

bool lb_udp_inboxes_are_full(const struct lb_udp *u)
{
	lb_udp_for_each_shard (s, u)
		if (inbox_weight(&s->inbox.questions) >= FULL_WEIGHT)
			return true;
	return false;
}

static struct lb_udp_inbox_message *inbox_copy(const struct lb_udp_inbox_message *msg)
{
	struct lb_udp_inbox_message *copy = malloc(sizeof(*msg) + msg->datagrams.bytes);

	if (!copy)
		return NULL;
	*copy = *msg;
	if (msg->datagrams.data)
		copy->datagrams.data = memcpy(copy + 1, msg->datagrams.data, msg->datagrams.bytes);
	return copy;
}

static bool inbox_post(struct lb_udp *from, struct lb_udp *to, struct lb_udp_queue *q,
		       const struct lb_udp_inbox_message *msg)
{
	struct lb_udp_inbox_message *copy =
		inbox_weight(q) < OVERFULL_WEIGHT ? inbox_copy(msg) : NULL;

	if (!copy)
		return false;
	__atomic_fetch_add(&q->weight, inbox_weight_of(msg), __ATOMIC_SEQ_CST);
	copy->next = __atomic_load_n(&q->posted, __ATOMIC_RELAXED);
	while (!__atomic_compare_exchange_n(&q->posted, &copy->next, copy, true, __ATOMIC_SEQ_CST,
					    __ATOMIC_RELAXED))
		continue;
	from->inbox.to_wake |= 1u << to->index;
	lb_udp_flush_soon(from);
	return true;
}

bool lb_udp_post(struct lb_udp *from, struct lb_udp *to, const struct lb_udp_inbox_message *msg)
{
	return inbox_post(from, to, &to->inbox.questions, msg);
}

bool lb_udp_post_answer(struct lb_udp *from, struct lb_udp *to,
			const struct lb_udp_inbox_message *msg)
{
	uint32_t *of_flow = &from->common->answers_weights[msg->entry];
	bool is_modest =
		__atomic_fetch_add(of_flow, inbox_weight_of(msg), __ATOMIC_SEQ_CST) < MODEST_WEIGHT;
	struct lb_udp_queue *q = &to->inbox.answers;

	if ((is_modest || inbox_weight(q) < OVERFULL_WEIGHT / 2) && inbox_post(from, to, q, msg))
		return true;
	__atomic_fetch_sub(of_flow, inbox_weight_of(msg), __ATOMIC_SEQ_CST);
	return false;
}

static void inbox_on_wake(void *arg)
{
	struct lb_udp *u = arg;

	__atomic_store_n(&u->inbox.is_woken, false, __ATOMIC_SEQ_CST);
	lb_udp_inbox_run(u);
	if (!u->inbox.next_slice.queued)
		lb_udp_inbox_run_answers(u);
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
	/* A barrier ends with empty inboxes. */
	if (u->common->in_barrier)
		u->inbox.to_wake = 0;
	for (uint32_t left = u->inbox.to_wake; left; left &= left - 1) {
		int i = __builtin_ctz(left);

		if (inbox_wake(u->common->shards[i]))
			u->inbox.to_wake &= ~(1u << i);
		else
			inbox_retry_soon(u);
	}
}

/* Returns the messages that were posted, oldest first. */
static struct lb_udp_inbox_message *inbox_take(struct lb_udp_queue *q)
{
	struct lb_udp_inbox_message *newest =
		__atomic_exchange_n(&q->posted, NULL, __ATOMIC_SEQ_CST);
	struct lb_udp_inbox_message *oldest = NULL;

	while (newest) {
		struct lb_udp_inbox_message *msg = newest;

		newest = msg->next;
		msg->next = oldest;
		oldest = msg;
	}
	return oldest;
}

/* Handles the message *first, and takes it out of its list. */
static void inbox_handle_first(struct lb_udp *u, struct lb_udp_inbox_message **first)
{
	struct lb_udp_inbox_message *msg = *first;

	msg->fn(u, msg);
	*first = msg->next;
	msg->next = u->inbox.handled;
	u->inbox.handled = msg;
	lb_udp_flush_soon(u);
}

/* Handles up to <most> of the messages that were taken from <q>. Returns their number. */
static uint32_t inbox_handle_taken(struct lb_udp *u, struct lb_udp_queue *q, uint32_t most)
{
	uint64_t weight = 0;
	uint32_t count = 0;

	for (; count < most && q->taken; count++) {
		const struct lb_udp_inbox_message *msg = q->taken;

		weight += inbox_weight_of(msg);
		if (q == &u->inbox.answers)
			__atomic_fetch_sub(&u->common->answers_weights[msg->entry],
					   inbox_weight_of(msg), __ATOMIC_SEQ_CST);
		inbox_handle_first(u, &q->taken);
	}
	if (count)
		__atomic_fetch_sub(&q->weight, weight, __ATOMIC_SEQ_CST);
	return count;
}

/* Handles up to <most> of the messages that <q> has now. Returns whether those were all. */
static bool inbox_handle(struct lb_udp *u, struct lb_udp_queue *q, uint32_t most)
{
	if (!inbox_weight(q))
		return true;
	most -= inbox_handle_taken(u, q, most);
	if (q->taken)
		return false;
	q->taken = inbox_take(q);
	(void)inbox_handle_taken(u, q, most);
	return !q->taken;
}

static bool inbox_is_held(const struct lb_udp *u, const struct lb_rule *rule)
{
	return !u->common->in_barrier && lb_select_is_held(rule->select);
}

/* Returns the link that leads to the questions of <rule>, or else the last of the list. */
static struct lb_udp_aside **inbox_link_to(struct lb_udp *u, const struct lb_rule *rule)
{
	struct lb_udp_aside **link = &u->inbox.aside;

	while (*link && (*link)->rule != rule)
		link = &(*link)->next;
	return link;
}

bool lb_udp_must_set_aside(struct lb_udp *u, const struct lb_rule *rule)
{
	return inbox_is_held(u, rule) || *inbox_link_to(u, rule);
}

bool lb_udp_set_aside(struct lb_udp *u, const struct lb_rule *rule,
		      const struct lb_udp_inbox_message *msg)
{
	struct lb_udp_inbox_message *copy =
		u->inbox.aside_weight < ASIDE_WEIGHT ? inbox_copy(msg) : NULL;
	struct lb_udp_aside **link = inbox_link_to(u, rule);

	if (!copy)
		return false;
	if (!*link) {
		*link = malloc(sizeof(**link));
		if (!*link) {
			free(copy);
			return false;
		}
		**link = (struct lb_udp_aside){.rule = rule, .end = &(*link)->first};
	}
	copy->next = NULL;
	*(*link)->end = copy;
	(*link)->end = &copy->next;
	u->inbox.aside_weight += inbox_weight_of(msg);
	inbox_retry_soon(u);
	return true;
}

/* If a rule is held again meanwhile, the handler sets its other questions aside anew. */
static void inbox_handle_aside(struct lb_udp *u)
{
	for (struct lb_udp_aside **link = &u->inbox.aside; *link;) {
		struct lb_udp_aside *a = *link;

		if (inbox_is_held(u, a->rule)) {
			inbox_retry_soon(u);
			link = &a->next;
			continue;
		}
		*link = a->next;
		while (a->first) {
			u->inbox.aside_weight -= inbox_weight_of(a->first);
			inbox_handle_first(u, &a->first);
		}
		free(a);
	}
}

void lb_udp_inbox_run(struct lb_udp *u)
{
	inbox_handle_aside(u);
	(void)inbox_handle(u, &u->inbox.questions, UINT32_MAX);
}

static void inbox_on_next_slice(struct lb_task *t)
{
	lb_udp_inbox_run_answers(lb_container_of(t, struct lb_udp, inbox.next_slice));
}

void lb_udp_inbox_run_answers(struct lb_udp *u)
{
	uint32_t most = MAX(SLICE_LEAST, SLICE_PER_EVENT * lb_loop_load(u->loop));

	if (!inbox_handle(u, &u->inbox.answers, most))
		lb_loop_again(u->loop, &u->inbox.next_slice, inbox_on_next_slice);
}

static void inbox_on_retry(struct lb_timer *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, inbox.retry);

	lb_udp_inbox_run(u);
	lb_udp_wake_others(u);
}

static void inbox_free_all(struct lb_udp_inbox_message **first)
{
	while (*first) {
		struct lb_udp_inbox_message *msg = *first;

		*first = msg->next;
		free(msg);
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
	while (u->inbox.aside) {
		struct lb_udp_aside *a = u->inbox.aside;

		u->inbox.aside = a->next;
		inbox_free_all(&a->first);
		free(a);
	}
	inbox_free_all(&u->inbox.questions.posted);
	inbox_free_all(&u->inbox.answers.taken);
	inbox_free_all(&u->inbox.answers.posted);
}
