/* SPDX-License-Identifier: MIT */
/* What a replicator sends to each peer, and which function handles what it receives. */
#include <sys/param.h>

#include "base/array.h"
#include "cluster/copies/replicator_state.h"

/*
 * All peers together may have so many datagrams under way to a node. They fit into the socket's
 * buffer with the default of net.core.rmem_max.
 */
#define UNDER_WAY_MAX 128u
#define BATCH_NS      (1000000000 / LB_REPLICATOR_BATCH_RATE)
#define BURST_MS      10
/* Records that one run looks at for one peer. */
#define LOOKS_MAX    32768u
#define REFUSALS_MAX 65536u

/* --- in --------------------------------------------------------------------------------------- */

static void stream_forget_sent(struct lb_replicator *c, struct replicator_record *r,
			       struct replicator_peer *p)
{
	if (r->state != RECORD_OWN)
		return;
	r->sent &= ~p->bit;
	r->acked &= ~p->bit;
	r->offered_to = 0;
}

/* The peer has adopted its flows, and has not sent this one again. So it has ended meanwhile. */
static void stream_drop_former(struct lb_replicator *c, struct replicator_record *r,
			       struct replicator_peer *p)
{
	if (r->former & p->bit)
		replicator_owner_release(c, r, p);
}

static void stream_hear_source(struct lb_replicator *c, const struct replicator_peer *p,
			       const struct lb_copy_message *m)
{
	struct replicator_source *s = m->flags ? replicator_source_get(c, m->source)
					       : replicator_source_find(c, m->source);

	if (s)
		s->heard[p->index] = m->flags;
}

static void stream_hear(struct lb_replicator *c, struct replicator_peer *p,
			const struct lb_copy_message *m)
{
	if (m->type == LB_SAY_SOURCE) {
		stream_hear_source(c, p, m);
	} else if (m->type == LB_SAY_NODE) {
		replicator_peer_hear_node(c, p, m);
		/* The next messages depend on who is reachable, and on which sources float. */
		replicator_peers_plan(c);
		replicator_sources_plan(c);
	} else if (!p->stream.is_greeted) {
		c->totals.malformed++;
	} else if (m->type == LB_SAY_ALL_SENT) {
		p->stream.has_all = true;
		replicator_records_each(c, p, stream_drop_former);
	} else if (m->type == LB_SAY_RESEND) {
		replicator_records_each(c, p, stream_forget_sent);
		replicator_records_repeat(c, p->bit);
	} else {
		replicator_owner_hear(c, p, m);
	}
}

/* <m> is a message of ours that the peer has got. */
static void stream_hear_ack(struct lb_replicator *c, struct replicator_peer *p,
			    const struct lb_copy_message *m)
{
	struct replicator_record *r = m->id ? replicator_record_find(c, m->id) : NULL;

	if (r && m->type == LB_SAY_WITHDRAW)
		r->withdrawn &= ~p->bit;
	if (!r || !(r->known & p->bit))
		return;
	if (m->type == LB_SAY_COPY && r->state == RECORD_OWN) {
		r->acked |= p->bit;
		if (r->known & ~r->source->targets & c->reachable)
			replicator_record_repeat(c, r);
	} else if (m->type == LB_SAY_END && r->state > RECORD_VOID && r->sent & p->bit) {
		r->known &= ~p->bit;
		r->since_ns = c->now_ns;
	}
	replicator_settle(c, r);
}

/* Calls <fn> for each message of <b>, and frees <b>. Returns false for NULL. */
static bool stream_read(struct lb_replicator *c, struct replicator_peer *p, struct lb_copy_batch *b,
			void (*fn)(struct lb_replicator *c, struct replicator_peer *p,
				   const struct lb_copy_message *m))
{
	struct lb_copy_reader reader;
	struct lb_copy_message m;

	if (!b)
		return false;
	c->totals.malformed += !lb_copy_reader_open(&reader, b->bytes, b->len, b->made_ns);
	while (lb_copy_message_read(&reader, &m))
		fn(c, p, &m);
	free(b);
	return true;
}

void replicator_streams_read(struct lb_replicator *c)
{
	replicator_for_each_peer (i, c->used) {
		struct replicator_peer *p = &c->peers[i];

		/* The acknowledgement of a copy must not undo its refusal. */
		while (stream_read(c, p, lb_copy_link_take_acked(&p->link), stream_hear_ack))
			continue;
		while (stream_read(c, p, lb_copy_link_take(&p->link), stream_hear))
			continue;
	}
}

/* --- what a peer lacks of a record ------------------------------------------------------------ */

static struct lb_copy_message stream_about_own(const struct replicator_record *r,
					       const struct replicator_peer *p)
{
	const struct replicator_source *s = r->source;
	bool is_offered = r->offered_to == p->index + 1;
	uint8_t flags = r->ended_by == p->index + 1 ? LB_COPY_IS_ALIVE : 0;

	if (s->taker == p && replicator_kind_is_flow(r->kind)) {
		/* The visit is about to renew an older copy. */
		if (is_offered || (s->visit && r->since_ns <= s->taker_ns))
			return (struct lb_copy_message){};
		return (struct lb_copy_message){LB_SAY_COPY, flags | LB_COPY_IS_OFFER};
	}
	if (s->targets & p->bit)
		return (struct lb_copy_message){r->sent & p->bit && !is_offered ? 0 : LB_SAY_COPY,
						flags};
	/* An old copy is better than none, so it goes only when the new ones have arrived. */
	if (r->known & p->bit && !(s->targets & ~r->acked))
		return (struct lb_copy_message){LB_SAY_WITHDRAW};
	return (struct lb_copy_message){};
}

/* After a partition, an owner that is silent may just not have been heard again yet. */
static bool stream_offers_stranded(const struct lb_replicator *c, const struct replicator_record *r,
				   const struct replicator_peer *p)
{
	return r->is_stranded && r->source->taker == p && r->offered_to != p->index + 1 &&
	       (c->steady & p->bit || !(r->owners | r->former));
}

/* Returns type and flags of the next message about <r>; type 0: there is none. */
static struct lb_copy_message stream_about(const struct lb_replicator *c,
					   const struct replicator_record *r,
					   const struct replicator_peer *p)
{
	if (r->givers & p->bit && r->state == RECORD_OWN && !r->offer)
		return (struct lb_copy_message){LB_SAY_TAKEN};
	if (r->state == RECORD_OWN)
		return stream_about_own(r, p);
	if (r->known & ~r->sent & p->bit && r->state > RECORD_VOID)
		return (struct lb_copy_message){LB_SAY_END,
						r->state == RECORD_FINAL ? LB_END_IS_BY_PEERS : 0};
	if (r->known & p->bit && r->state <= RECORD_VOID)
		return (struct lb_copy_message){LB_SAY_WITHDRAW};
	if (stream_offers_stranded(c, r, p))
		return (struct lb_copy_message){LB_SAY_COPY,
						LB_COPY_IS_OFFER | LB_COPY_IS_STRANDED};
	return (struct lb_copy_message){};
}

static void stream_note_sent(struct lb_replicator *c, struct replicator_record *r,
			     const struct replicator_peer *p, const struct lb_copy_message *m)
{
	if (m->type == LB_SAY_COPY && m->flags & LB_COPY_IS_OFFER)
		r->offered_to = (uint8_t)(p->index + 1);
	else if (m->type != LB_SAY_TAKEN && r->offered_to == p->index + 1)
		r->offered_to = 0;
	if (m->type == LB_SAY_TAKEN) {
		/* The giver keeps its record as a copy of ours. */
		r->stamp_min = ++c->stamp;
		r->givers &= ~p->bit;
		r->known |= p->bit;
		r->sent &= ~p->bit;
		r->source->past_targets |= p->bit;
	} else if (m->type == LB_SAY_WITHDRAW) {
		r->withdrawn |= p->bit;
		r->known &= ~p->bit;
		r->sent &= ~p->bit;
		r->acked &= ~p->bit;
	} else if (r->kind == LB_COPY_STICKY) {
		/* A new heir is sent all sticky clients anew, so no record has to stay. */
		r->is_in_store = false;
		replicator_owner_void(r);
	} else if (r->state != RECORD_COPY) {
		r->known |= p->bit;
		r->sent |= p->bit;
	}
}

/* Writes all that <p> lacks of its next record, and moves on. False: <w> is full. */
static bool stream_write_record(struct lb_replicator *c, struct replicator_peer *p,
				struct lb_copy_writer *w)
{
	struct replicator_record *r = lb_container_of(p->next, struct replicator_record, node);
	struct lb_copy_message m;
	size_t len = w->len;
	struct lb_copy copy;

	while ((m = stream_about(c, r, p)).type) {
		m.id = replicator_record_id(r);
		m.stamp = m.type == LB_SAY_TAKEN ? p->stream.stamp : c->stamp;
		m.ended_ns = r->event_ns;
		m.copy = &copy;
		if (m.type == LB_SAY_COPY)
			lb_copy_unpack(&copy, r->copy);
		if (!lb_copy_message_write(w, &m))
			break;
		stream_note_sent(c, r, p, &m);
	}
	if (!m.type)
		p->next = r->node.next;
	if (w->len != len)
		replicator_settle(c, r);
	return !m.type;
}

/* --- out -------------------------------------------------------------------------------------- */

void replicator_stream_refuse(struct replicator_peer *p, uint64_t id)
{
	if (p->stream.refusals_count < REFUSALS_MAX)
		(void)LB_ARRAY_APPEND(p->stream.refusals, p->stream.refusals_count, id);
}

static bool stream_write_state(struct lb_replicator *c, struct replicator_peer *p,
			       struct lb_copy_writer *w)
{
	const struct lb_copy_message node = {
		.type = LB_SAY_NODE,
		.flags = c->is_leaving ? LB_NODE_IS_LEAVING : 0,
		.session = c->session,
		.heir = c->heir_id,
		.adopted = c->params.adopted,
	};

	lb_list_for_each (it, &c->sources) {
		struct replicator_source *s = lb_container_of(it, struct replicator_source, node);
		struct lb_copy_message m = {LB_SAY_SOURCE, s->flags};

		if (s->told[p->index] == s->flags)
			continue;
		memcpy(m.source, s->item.key, sizeof(m.source));
		if (!lb_copy_message_write(w, &m))
			return false;
		s->told[p->index] = s->flags;
	}
	return p->stream.knows_state = lb_copy_message_write(w, &node);
}

static bool stream_write_refusals(struct replicator_stream *s, struct lb_copy_writer *w)
{
	for (; s->refusals_count; s->refusals_count--)
		if (!lb_copy_message_write(
			    w, &(struct lb_copy_message){.type = LB_SAY_REFUSED,
							 .id = s->refusals[s->refusals_count - 1]}))
			return false;
	return true;
}

static bool stream_is_open(const struct lb_replicator *c, const struct replicator_peer *p)
{
	return p->stream.is_greeted && c->reachable & p->bit;
}

static bool stream_owes_all_sent(const struct lb_replicator *c, const struct replicator_peer *p)
{
	return !p->stream.knows_all && c->visits_done == c->visits_wanted;
}

static bool stream_has_updates(const struct lb_replicator *c, const struct replicator_peer *p)
{
	if (!p->link.is_up || !p->is_member)
		return false;
	return !p->stream.knows_state ||
	       (stream_is_open(c, p) && (p->next != &c->records || p->lacks_copies ||
					 p->stream.refusals_count || stream_owes_all_sent(c, p)));
}

static void stream_fill(struct lb_replicator *c, struct replicator_peer *p,
			struct lb_copy_writer *w, uint32_t *looks)
{
	if ((!p->stream.knows_state && !stream_write_state(c, p, w)) || !stream_is_open(c, p))
		return;
	if (p->lacks_copies)
		p->lacks_copies =
			!lb_copy_message_write(w, &(struct lb_copy_message){LB_SAY_RESEND});
	if (!stream_write_refusals(&p->stream, w))
		return;
	while (p->next != &c->records)
		if (++*looks > LOOKS_MAX || !stream_write_record(c, p, w))
			return;
	if (stream_owes_all_sent(c, p))
		p->stream.knows_all =
			lb_copy_message_write(w, &(struct lb_copy_message){LB_SAY_ALL_SENT});
}

static void stream_add_batches(struct lb_replicator *c, struct replicator_peer *p, uint32_t window)
{
	uint32_t looks = 0;

	while (stream_has_updates(c, p) && lb_copy_link_under_way(&p->link) < window &&
	       c->send_ns <= c->now_ns && looks <= LOOKS_MAX) {
		/* The memory comes first, because a message that is written counts as sent. */
		LB_AUTO_FREE struct lb_copy_batch *b = lb_copy_batch_new();
		struct lb_copy_writer w;

		if (!b)
			return;
		w.now_ns = c->now_ns;
		w.len = 0;
		stream_fill(c, p, &w, &looks);
		if (!w.len)
			return;
		lb_copy_link_add(&p->link, LB_TAKE_PTR(b), &w);
		c->send_ns = MAX(c->send_ns, c->now_ns - REPLICATOR_MS(BURST_MS)) + BATCH_NS;
	}
}

bool replicator_stream_is_quiet(const struct lb_replicator *c, const struct replicator_peer *p)
{
	return stream_is_open(c, p) && !stream_has_updates(c, p) &&
	       !lb_copy_link_under_way(&p->link);
}

static void stream_write(struct lb_replicator *c, struct replicator_peer *p, uint32_t window)
{
	uint8_t datagram[LB_COPY_DATAGRAM_BYTES];
	size_t len;

	stream_add_batches(c, p, window);
	while (p->is_member && (len = lb_copy_link_send(&p->link, c->now_ns, datagram)))
		c->ops->send(c->arg, p->id, datagram, len);
	if (replicator_stream_is_quiet(c, p))
		p->flushed_visit = c->visits_done;
	else
		c->is_busy |= (bool)(c->reachable & p->bit);
}

void replicator_streams_write(struct lb_replicator *c)
{
	uint32_t peers = (uint32_t)__builtin_popcount(c->used);
	uint32_t window = MIN(LB_COPY_LINK_WINDOW, UNDER_WAY_MAX / MAX(peers, 1));
	/* The peers take turns in being first at the token bucket. */
	uint32_t late = (1u << c->first_sender++ % LB_COPIES_PEERS_MAX) - 1;

	if (c->now_ns >= c->beat_ns) {
		c->beat_ns = c->now_ns + REPLICATOR_MS(LB_REPLICATOR_BEAT_MS);
		replicator_for_each_peer (i, c->used)
			c->peers[i].link.owes_ack = true;
	}
	replicator_for_each_peer (i, c->used & ~late)
		stream_write(c, &c->peers[i], window);
	replicator_for_each_peer (i, c->used & late)
		stream_write(c, &c->peers[i], window);
}
