/* SPDX-License-Identifier: MIT */
/* See inbox.h. */
#include "cluster/copies/inbox.h"

#include <stdlib.h>

#include "base/cleanup.h"
#include "base/hash.h"

struct lb_copy_event *lb_copy_event_new(const struct lb_copy *copy)
{
	struct lb_copy_event *e = malloc(sizeof(*e) + (copy ? lb_copy_packed_size(copy) : 0));

	if (!e)
		return NULL;
	*e = (struct lb_copy_event){.id = copy ? copy->id : 0};
	if (copy)
		lb_copy_pack(e->copy, copy);
	return e;
}

/* --- queues ----------------------------------------------------------------------------------- */

bool lb_copy_queue_rouse(struct lb_copy_queue *q)
{
	return !__atomic_exchange_n(&q->is_awake, true, __ATOMIC_SEQ_CST);
}

bool lb_copy_queue_add(struct lb_copy_queue *q, struct lb_copy_event *e)
{
	e->next = __atomic_load_n(&q->newest, __ATOMIC_RELAXED);
	while (!__atomic_compare_exchange_n(&q->newest, &e->next, e, true, __ATOMIC_SEQ_CST,
					    __ATOMIC_RELAXED))
		continue;
	return lb_copy_queue_rouse(q);
}

struct lb_copy_event *lb_copy_queue_take(struct lb_copy_queue *q)
{
	struct lb_copy_event *e =
		q->oldest ? NULL : __atomic_exchange_n(&q->newest, NULL, __ATOMIC_ACQUIRE);

	while (e) {
		struct lb_copy_event *older = e->next;

		e->next = q->oldest;
		q->oldest = e;
		e = older;
	}
	e = q->oldest;
	if (e)
		q->oldest = e->next;
	return e;
}

bool lb_copy_queue_sleep(struct lb_copy_queue *q)
{
	if (q->oldest)
		return false;
	__atomic_store_n(&q->is_awake, false, __ATOMIC_SEQ_CST);
	return !__atomic_load_n(&q->newest, __ATOMIC_SEQ_CST) || !lb_copy_queue_rouse(q);
}

void lb_copy_queue_fini(struct lb_copy_queue *q)
{
	for (struct lb_copy_event *e; (e = lb_copy_queue_take(q));)
		free(e);
}

/* --- events ----------------------------------------------------------------------------------- */

/* Without memory for the post, the thread finds the events at its next heartbeat. */
void lb_copy_inbox_wake(struct lb_copy_inbox *in)
{
	if (!__atomic_load_n(&in->is_closed, __ATOMIC_RELAXED) && lb_copy_queue_rouse(&in->queue))
		(void)lb_loop_post(in->loop, in->wake, in);
}

void lb_copy_inbox_add(struct lb_copy_inbox *in, struct lb_copy_event *e)
{
	__atomic_fetch_add(&in->count, 1, __ATOMIC_RELAXED);
	if (lb_copy_queue_add(&in->queue, e))
		(void)lb_loop_post(in->loop, in->wake, in);
}

struct lb_copy_event *lb_copy_inbox_take(struct lb_copy_inbox *in)
{
	struct lb_copy_event *e = lb_copy_queue_take(&in->queue);

	if (e)
		__atomic_fetch_sub(&in->count, 1, __ATOMIC_RELAXED);
	return e;
}

static bool inbox_put_copy(struct lb_copy_sink *s, const struct lb_copy *copy)
{
	struct lb_copy_inbox *in = lb_container_of(s, struct lb_copy_inbox, sink);
	uint32_t count = __atomic_load_n(&in->count, __ATOMIC_RELAXED);
	struct lb_copy_event *e;

	if (__atomic_load_n(&in->is_closed, __ATOMIC_RELAXED))
		return true;
	if (count >= LB_COPY_INBOX_MAX ||
	    (copy->kind == LB_COPY_STICKY &&
	     count + __atomic_load_n(&in->sticky, __ATOMIC_RELAXED) >= LB_COPY_INBOX_STICKY_MAX))
		return false;
	e = lb_copy_event_new(copy);
	if (e)
		lb_copy_inbox_add(in, e);
	return e;
}

/* Each end follows a put, which limits their number. Without memory, the copy expires. */
static void inbox_end_copy(struct lb_copy_sink *s, uint64_t id, bool by_peers)
{
	struct lb_copy_inbox *in = lb_container_of(s, struct lb_copy_inbox, sink);
	struct lb_copy_event *e =
		__atomic_load_n(&in->is_closed, __ATOMIC_RELAXED) ? NULL : lb_copy_event_new(NULL);

	if (!e)
		return;
	*e = (struct lb_copy_event){.type = LB_COPY_EVENT_END, .id = id, .by_peers = by_peers};
	lb_copy_inbox_add(in, e);
}

/* --- which flows are wanted ------------------------------------------------------------------- */

enum role { SHARED = 1, SOURCE };

static uint64_t inbox_hash_of(const lb_mapped_ip addr, enum role role)
{
	uint64_t half[2];

	memcpy(half, addr, sizeof(half));
	return lb_hash_mix(lb_hash_mix(half[0] + role) ^ half[1]);
}

static bool inbox_set_has(const struct lb_copy_addresses *set, uint64_t hash)
{
	uint32_t low = 0, high = __atomic_load_n(&set->count, __ATOMIC_ACQUIRE);

	while (low < high) {
		uint32_t middle = (low + high) / 2;
		uint64_t found = __atomic_load_n(&set->hashes[middle], __ATOMIC_ACQUIRE);

		if (found == hash)
			return true;
		if (found < hash)
			low = middle + 1;
		else
			high = middle;
	}
	return false;
}

/* The search is repeated only if the writer has finished a change meanwhile. */
static bool inbox_has_address(const struct lb_copy_inbox *in, const lb_mapped_ip addr,
			      enum role role)
{
	uint32_t generation;
	bool has;

	do {
		generation = __atomic_load_n(&in->generation, __ATOMIC_ACQUIRE);
		has = inbox_set_has(&in->sets[generation % 2], inbox_hash_of(addr, role));
	} while (__atomic_load_n(&in->generation, __ATOMIC_RELAXED) != generation);
	return has;
}

static bool inbox_wants_copy(const struct lb_copy_sink *s, const struct lb_passing_key *key,
			     const lb_mapped_ip source)
{
	const struct lb_copy_inbox *in = lb_container_of(s, struct lb_copy_inbox, sink);

	if (key->protocol && !inbox_has_address(in, key->own, SHARED))
		return false;
	if (source[0] | source[1] | source[2] | source[3])
		return inbox_has_address(in, source, SOURCE);
	return __atomic_load_n(&in->has_heir, __ATOMIC_RELAXED);
}

bool lb_copy_inbox_is_shared(const struct lb_copy_sink *s, const struct lb_addr *own)
{
	lb_mapped_ip addr;

	lb_addr_to_bytes(own, (uint8_t *)addr);
	return inbox_has_address(lb_container_of(s, struct lb_copy_inbox, sink), addr, SHARED);
}

static int inbox_compare_hashes(const void *one, const void *other)
{
	const uint64_t *a = one, *b = other;

	return (*a > *b) - (*a < *b);
}

void lb_copy_inbox_want(struct lb_copy_inbox *in, const lb_mapped_ip *shared, size_t count,
			const struct lb_copies_report *report)
{
	struct lb_copy_addresses *set = &in->sets[(in->generation + 1) % 2];
	uint64_t hashes[LB_COPY_INBOX_ADDRESSES_MAX];
	uint32_t n = 0;

	for (uint32_t i = 0; i < report->sources_count; i++)
		hashes[n++] = inbox_hash_of(report->sources[i].addr, SOURCE);
	for (size_t i = 0; i < count && n < LB_ARRAY_SIZE(hashes); i++)
		hashes[n++] = inbox_hash_of(shared[i], SHARED);
	qsort(hashes, n, sizeof(*hashes), inbox_compare_hashes);
	for (uint32_t i = 0; i < n; i++)
		__atomic_store_n(&set->hashes[i], hashes[i], __ATOMIC_RELEASE);
	__atomic_store_n(&set->count, n, __ATOMIC_RELEASE);
	__atomic_store_n(&in->has_heir, report->heir[0], __ATOMIC_RELAXED);
	__atomic_store_n(&in->generation, in->generation + 1, __ATOMIC_RELEASE);
}

void lb_copy_inbox_init(struct lb_copy_inbox *in, struct lb_loop *loop, void (*wake)(void *inbox))
{
	in->sink = (struct lb_copy_sink){inbox_wants_copy, inbox_put_copy, inbox_end_copy};
	in->loop = loop;
	in->wake = wake;
}
