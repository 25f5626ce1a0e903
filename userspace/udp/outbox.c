/* SPDX-License-Identifier: MIT */
/* See outbox.h. An assistant must never touch more than its own outbox. */
#include "udp/outbox.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include <lb/hash.h>

#include "base/cleanup.h"

/* What an outbox holds at most. More would only make datagrams wait longer. */
#define PLACES    128u
#define BYTES_MAX (1u << 20)
/* After so many marks the next outbox has its turn, so that busy flows do not all share one. */
#define TURN 32u
/* The outbox of a mark whose parcel the caller sends. No mark keeps this value after a call. */
#define KEPT UINT16_MAX

/* Positions only grow, and wrap around: collected <= sent <= published <= filled. */
struct outbox {
	/* These members belong to the UDP worker. */
	uint16_t collected, filled;
	uint16_t sent_at_tick, filled_at_tick;
	uint32_t bytes;
	struct lb_loop *assistant;
	const struct lb_udp_sender *sender;
	struct outbox_copy {
		void *payload;
		uint32_t bytes;
	} copies[PLACES];
	/* The assistant uses the other members too. */
	_Alignas(64) pthread_mutex_t sending; /* O1 */
	uint16_t published, sent;             /* atomic */
	bool called;                          /* atomic: a message to the assistant is on its way */
	uint64_t datagrams;                   /* atomic: those that the assistant has sent */
	struct lb_udp_parcel parcels[PLACES];
};

struct lb_udp_outboxes {
	struct lb_udp_sender sender;
	uint32_t count;
	uint32_t turn, taken;   /* the outbox for further marks, and how many it has got */
	uint64_t stay_until_ms; /* then O4 binds no mark any more */
	struct outbox all[];
};

/* --- any thread ------------------------------------------------------------------------------- */

static uint16_t outbox_sent(const struct outbox *o)
{
	return __atomic_load_n(&o->sent, __ATOMIC_ACQUIRE);
}

/* Sends the parcels before the position <end>, with the lock. Returns the number of datagrams. */
static uint32_t outbox_send(struct outbox *o, uint16_t end)
{
	uint32_t datagrams = 0;

	for (uint16_t at = outbox_sent(o); at != end;) {
		struct lb_udp_parcel *first = &o->parcels[at % PLACES];
		uint32_t count = MIN((uint16_t)(end - at), PLACES - at % PLACES);

		count = MIN(count, LB_UDP_SEND_MAX);
		lb_udp_send_all(o->sender, first, count);
		for (uint32_t i = 0; i < count; i++)
			datagrams += first[i].error ? 0 : lb_udp_message_count(&first[i].message);
		at += (uint16_t)count;
		__atomic_store_n(&o->sent, at, __ATOMIC_RELEASE);
	}
	return datagrams;
}

/* The assistant's thread. If the UDP worker has the lock, it sends all that it has published. */
static void outbox_on_call(void *arg)
{
	struct outbox *o = arg;

	(void)__atomic_exchange_n(&o->called, false, __ATOMIC_ACQ_REL);
	if (pthread_mutex_trylock(&o->sending))
		return;
	__atomic_fetch_add(&o->datagrams,
			   outbox_send(o, __atomic_load_n(&o->published, __ATOMIC_ACQUIRE)),
			   __ATOMIC_RELAXED);
	pthread_mutex_unlock(&o->sending);
}

uint32_t lb_udp_outboxes_report(const struct lb_udp_outboxes *set,
				uint64_t ret[LB_UDP_OUTBOXES_MAX])
{
	for (uint32_t i = 0; i < set->count; i++)
		ret[i] = __atomic_load_n(&set->all[i].datagrams, __ATOMIC_RELAXED);
	return set->count;
}

/* --- the UDP worker --------------------------------------------------------------------------- */

/* Sends all that the outbox has, and gives up its lock. */
static void outbox_take_over(struct outbox *o)
{
	__atomic_store_n(&o->published, o->filled, __ATOMIC_RELEASE);
	(void)outbox_send(o, o->filled);
	pthread_mutex_unlock(&o->sending);
}

static void outbox_settle(struct outbox *o)
{
	if (outbox_sent(o) == o->filled)
		return;
	pthread_mutex_lock(&o->sending);
	outbox_take_over(o);
}

void lb_udp_outboxes_settle(struct lb_udp_outboxes *set)
{
	for (uint32_t i = 0; i < set->count; i++)
		outbox_settle(&set->all[i]);
}

void lb_udp_outboxes_tick(struct lb_udp_outboxes *set)
{
	for (struct outbox *o = set->all; o < set->all + set->count; o++) {
		if (outbox_sent(o) == o->sent_at_tick && o->sent_at_tick != o->filled_at_tick &&
		    !pthread_mutex_trylock(&o->sending))
			outbox_take_over(o);
		o->sent_at_tick = outbox_sent(o);
		o->filled_at_tick = o->filled;
	}
}

/* Without memory for the message, the parcels leave with a tick. */
static void outbox_publish(struct outbox *o)
{
	if (o->published == o->filled)
		return;
	__atomic_store_n(&o->published, o->filled, __ATOMIC_RELEASE);
	if (!__atomic_exchange_n(&o->called, true, __ATOMIC_ACQ_REL) &&
	    lb_loop_post(o->assistant, outbox_on_call, o))
		__atomic_store_n(&o->called, false, __ATOMIC_RELAXED);
}

/* Appends a copy of <p>. False: there is no room. */
static bool outbox_put(struct outbox *o, const struct lb_udp_parcel *p)
{
	uint32_t at = o->filled % PLACES, bytes = p->message.bytes;
	void *payload;

	if ((uint16_t)(o->filled - o->collected) == PLACES || o->bytes + bytes > BYTES_MAX)
		return false;
	payload = malloc(MAX(bytes, 1));
	if (!payload)
		return false;
	o->copies[at] = (struct outbox_copy){payload, bytes};
	o->parcels[at] = *p;
	o->parcels[at].message.data = memcpy(payload, p->message.data, bytes);
	o->bytes += bytes;
	o->filled++;
	return true;
}

/* A mark that is 65,536 parcels old may seem recent. That only restricts the next parcel. */
bool lb_udp_outboxes_hold(const struct lb_udp_outboxes *set, struct lb_udp_mark mark)
{
	const struct outbox *o = mark.outbox ? &set->all[mark.outbox - 1] : NULL;

	return o && (uint16_t)(mark.position - o->collected) < (uint16_t)(o->filled - o->collected);
}

void lb_udp_outboxes_wait(struct lb_udp_outboxes *set, struct lb_udp_mark mark)
{
	if (lb_udp_outboxes_hold(set, mark))
		outbox_settle(&set->all[mark.outbox - 1]);
}

bool lb_udp_outboxes_are_busy(const struct lb_udp_outboxes *set)
{
	for (uint32_t i = 0; i < set->count; i++)
		if (set->all[i].collected != set->all[i].filled)
			return true;
	return false;
}

/* Gives the turn to the next outbox whose assistant has answered its last call, if there is one. */
static void outbox_pass_turn(struct lb_udp_outboxes *set)
{
	set->taken = 0;
	for (uint32_t i = 0; i < set->count; i++) {
		set->turn = (set->turn + 1) % set->count;
		if (!__atomic_load_n(&set->all[set->turn].called, __ATOMIC_RELAXED))
			return;
	}
}

/* Returns the outbox that has taken <p>; NULL: the caller sends it. */
static struct outbox *outbox_place(struct lb_udp_outboxes *set, const struct lb_udp_parcel *p,
				   struct lb_udp_mark *mark, bool all, uint64_t now_ms)
{
	struct outbox *o;

	if (mark->outbox == KEPT)
		return NULL;
	if (lb_udp_outboxes_hold(set, *mark) ||
	    (mark->outbox && (uint16_t)(now_ms - mark->since_ms) < LB_UDP_OUTBOX_STAY_MS)) {
		o = &set->all[mark->outbox - 1];
		if (outbox_put(o, p))
			return o;
		lb_udp_outboxes_wait(set, *mark);
		return NULL;
	}
	/* A single assistant gets half of the marks. With all it would be the busier thread. */
	if (!all || (set->count == 1 && lb_hash_mix((uintptr_t)mark) & 1))
		return NULL;
	if (set->taken == TURN)
		outbox_pass_turn(set);
	set->taken++;
	o = &set->all[set->turn];
	/* An assistant that has yet to begin with earlier parcels is no faster than the caller. */
	if (__atomic_load_n(&o->called, __ATOMIC_RELAXED) || !outbox_put(o, p))
		return NULL;
	mark->since_ms = (uint16_t)now_ms;
	set->stay_until_ms = now_ms + LB_UDP_OUTBOX_STAY_MS;
	return o;
}

uint32_t lb_udp_outboxes_take(struct lb_udp_outboxes *set, struct lb_udp_parcel *parcels,
			      struct lb_udp_mark *const *marks, uint32_t count, bool all,
			      uint64_t now_ms)
{
	uint32_t kept = 0;

	all = all && set->count && count >= LB_UDP_OUTBOX_WORTH;
	if (all)
		outbox_pass_turn(set);
	else if (now_ms >= set->stay_until_ms && !lb_udp_outboxes_are_busy(set))
		return count;
	for (uint32_t i = 0; i < count; i++) {
		const struct outbox *o = outbox_place(set, &parcels[i], marks[i], all, now_ms);

		marks[i]->outbox = o ? (uint16_t)(o - set->all + 1) : KEPT;
		if (o)
			marks[i]->position = (uint16_t)(o->filled - 1);
		else
			parcels[kept++] = parcels[i];
	}
	for (uint32_t i = 0; i < count; i++)
		if (marks[i]->outbox == KEPT)
			marks[i]->outbox = 0;
	for (uint32_t i = 0; i < set->count; i++)
		outbox_publish(&set->all[i]);
	return kept;
}

void *lb_udp_outboxes_collect(struct lb_udp_outboxes *set, struct lb_udp_parcel *ret)
{
	for (struct outbox *o = set->all; o < set->all + set->count; o++) {
		for (uint16_t end = outbox_sent(o); o->collected != end;) {
			uint32_t at = o->collected++ % PLACES;

			o->bytes -= o->copies[at].bytes;
			if (o->parcels[at].error) {
				*ret = o->parcels[at];
				return o->copies[at].payload;
			}
			free(o->copies[at].payload);
		}
	}
	return NULL;
}

/* --- start and end ---------------------------------------------------------------------------- */

int lb_udp_outboxes_new(struct lb_udp_outboxes **ret, const struct lb_udp_sender *sender,
			struct lb_loop *const *assistants, uint32_t count)
{
	struct lb_udp_outboxes *set;

	set = aligned_alloc(_Alignof(struct outbox), sizeof(*set) + count * sizeof(struct outbox));
	if (!set)
		return -ENOMEM;
	*set = (struct lb_udp_outboxes){.sender = *sender, .count = count};
	for (uint32_t i = 0; i < count; i++)
		set->all[i] = (struct outbox){.assistant = assistants[i],
					      .sender = &set->sender,
					      .sending = PTHREAD_MUTEX_INITIALIZER};
	*ret = set;
	return 0;
}

void lb_udp_outboxes_free(struct lb_udp_outboxes **ps)
{
	struct lb_udp_outboxes *set = LB_TAKE_PTR(*ps);

	for (uint32_t i = 0; set && i < set->count; i++)
		for (struct outbox *o = &set->all[i]; o->collected != o->filled;)
			free(o->copies[o->collected++ % PLACES].payload);
	free(set);
}
