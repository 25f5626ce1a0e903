/* SPDX-License-Identifier: MIT */
/*
 * See link.h. A batch counts as lost when one that was sent after it has arrived, as in RACK
 * (RFC 8985). A timeout repeats only the oldest batch, so a stalled peer gets no flood.
 */
#include "cluster/copies/link.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/bytes.h"
#include "base/hash.h"

#define FORMAT            1u
#define HEAD_BYTES        25u
#define BATCH_HEAD_BYTES  8u
#define REORDER_NS        2000000
#define TIMEOUT_NS        15000000ll
#define TIMEOUT_DOUBLINGS 4u
/* For so long, datagrams of the other side's previous end are taken for late ones. */
#define FORMER_NS 1000000000

_Static_assert(HEAD_BYTES + BATCH_HEAD_BYTES + LB_COPY_BATCH_BYTES == LB_COPY_DATAGRAM_BYTES,
	       "a batch fits");

void lb_copy_link_init(struct lb_copy_link *l, uint64_t random)
{
	*l = (struct lb_copy_link){.own = lb_hash_mix(random) | 1, .owes_ack = true};
}

void lb_copy_link_fini(struct lb_copy_link *l)
{
	for (unsigned int i = 0; i < LB_COPY_LINK_WINDOW; i++) {
		free(l->out[i]);
		free(l->in[i]);
	}
}

static struct lb_copy_batch **link_slot(struct lb_copy_batch **ring, uint32_t number)
{
	return &ring[number % LB_COPY_LINK_WINDOW];
}

/* --- in --------------------------------------------------------------------------------------- */

/* A link that was never up keeps its own end. Otherwise two ends would reset each other forever. */
static void link_meet(struct lb_copy_link *l, uint64_t theirs, int64_t now_ns)
{
	uint64_t former = l->theirs;

	if (l->is_up) {
		lb_copy_link_fini(l);
		lb_copy_link_init(l, l->own);
		l->was_reset = true;
	}
	l->former = former;
	l->former_until_ns = now_ns + FORMER_NS;
	l->theirs = theirs;
}

static void link_note_arrival(struct lb_copy_link *l, uint32_t number)
{
	struct lb_copy_batch *b = *link_slot(l->out, number);

	b->has_arrived = true;
	l->latest_arrived = MAX(l->latest_arrived, b->order);
}

/* Bit i of <later> stands for the batch <acked> + i. */
static void link_hear_ack(struct lb_copy_link *l, uint32_t acked, uint32_t later)
{
	if (acked - l->acked > l->next - l->acked)
		return;
	for (; l->acked != acked; l->acked++) {
		link_note_arrival(l, l->acked);
		l->timeouts = 0;
	}
	for (uint32_t i = 0; i < l->next - acked; i++)
		if (later >> i & 1)
			link_note_arrival(l, acked + i);
}

static void link_hear_batch(struct lb_copy_link *l, int64_t now_ns, struct lb_reader *r)
{
	uint32_t number = (uint32_t)lb_read_number(r, 4);
	int64_t waited_ns = (int64_t)lb_read_number(r, 4) * 1000;
	struct lb_copy_batch **slot = link_slot(l->in, number);

	l->owes_ack = true;
	if (number - l->expected >= LB_COPY_LINK_WINDOW || *slot)
		return;
	*slot = malloc(sizeof(**slot) + r->left);
	if (!*slot)
		return;
	**slot = (struct lb_copy_batch){.made_ns = now_ns - waited_ns, .len = r->left};
	memcpy((*slot)->bytes, r->at, r->left);
}

int lb_copy_link_receive(struct lb_copy_link *l, int64_t now_ns, const uint8_t *bytes, size_t len)
{
	struct lb_reader r = {bytes, len};
	uint64_t from, to;
	uint32_t acked;

	if (len != HEAD_BYTES &&
	    (len <= HEAD_BYTES + BATCH_HEAD_BYTES || len > LB_COPY_DATAGRAM_BYTES))
		return -EBADMSG;
	if (lb_read_number(&r, 1) != FORMAT)
		return -EBADMSG;
	from = lb_read_number(&r, 8);
	to = lb_read_number(&r, 8);
	if (!from)
		return -EBADMSG;
	if (from == l->former && now_ns < l->former_until_ns)
		return 0;
	if (from != l->theirs)
		link_meet(l, from, now_ns);
	l->owes_ack |= to != l->own || !l->is_up;
	if (to != l->own)
		return 0;
	l->is_up = true;
	acked = (uint32_t)lb_read_number(&r, 4);
	link_hear_ack(l, acked, (uint32_t)lb_read_number(&r, 4));
	if (r.left)
		link_hear_batch(l, now_ns, &r);
	return 1;
}

static struct lb_copy_batch *link_pop(struct lb_copy_batch **ring, uint32_t *number)
{
	struct lb_copy_batch *b = *link_slot(ring, *number);

	if (b)
		*link_slot(ring, (*number)++) = NULL;
	return b;
}

struct lb_copy_batch *lb_copy_link_take(struct lb_copy_link *l)
{
	return link_pop(l->in, &l->expected);
}

struct lb_copy_batch *lb_copy_link_take_acked(struct lb_copy_link *l)
{
	return l->released == l->acked ? NULL : link_pop(l->out, &l->released);
}

/* --- out -------------------------------------------------------------------------------------- */

struct lb_copy_batch *lb_copy_batch_new(void)
{
	return malloc(sizeof(struct lb_copy_batch) + LB_COPY_BATCH_BYTES);
}

void lb_copy_link_add(struct lb_copy_link *l, struct lb_copy_batch *b,
		      const struct lb_copy_writer *w)
{
	*b = (struct lb_copy_batch){.made_ns = w->now_ns, .len = w->len};
	memcpy(b->bytes, w->bytes, w->len);
	*link_slot(l->out, l->next++) = b;
}

/* Returns the number of the first batch that has to be sent, or l->next. */
static uint32_t link_find_due(struct lb_copy_link *l, int64_t now_ns)
{
	for (uint32_t number = l->acked; number != l->next; number++) {
		const struct lb_copy_batch *b = *link_slot(l->out, number);
		int64_t waited_ns = now_ns - b->sent_ns;

		if (!b->order ||
		    (!b->has_arrived && b->order < l->latest_arrived && waited_ns >= REORDER_NS))
			return number;
		if (number == l->acked && waited_ns >= TIMEOUT_NS << l->timeouts) {
			l->timeouts = MIN(l->timeouts + 1, TIMEOUT_DOUBLINGS);
			return number;
		}
	}
	return l->next;
}

static void link_put_head(struct lb_copy_link *l, struct lb_writer *w)
{
	uint32_t later = 0;

	for (uint32_t i = 0; i < LB_COPY_LINK_WINDOW; i++)
		later |= *link_slot(l->in, l->expected + i) ? 1u << i : 0;
	lb_write_number(w, FORMAT, 1);
	lb_write_number(w, l->own, 8);
	lb_write_number(w, l->theirs, 8);
	lb_write_number(w, l->expected, 4);
	lb_write_number(w, later, 4);
	l->owes_ack = false;
}

size_t lb_copy_link_send(struct lb_copy_link *l, int64_t now_ns,
			 uint8_t ret[LB_COPY_DATAGRAM_BYTES])
{
	uint32_t number = link_find_due(l, now_ns);
	struct lb_copy_batch *b = number == l->next ? NULL : *link_slot(l->out, number);
	struct lb_writer w = {ret, LB_COPY_DATAGRAM_BYTES};

	if (!b && !l->owes_ack)
		return 0;
	link_put_head(l, &w);
	if (!b)
		return w.len;
	b->sent_ns = now_ns;
	b->order = ++l->sendings;
	lb_write_number(&w, number, 4);
	lb_write_number(&w, MIN((uint64_t)(now_ns - b->made_ns) / 1000, UINT32_MAX), 4);
	lb_write_bytes(&w, b->bytes, b->len);
	return w.len;
}
