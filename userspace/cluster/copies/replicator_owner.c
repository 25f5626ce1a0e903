/* SPDX-License-Identifier: MIT */
/*
 * Decides who owns a flow: all changes of a record's state. This file must never have the stores
 * forget a flow that may be alive, unless another node owns it. There are four proofs:
 *
 *  - LB_SAY_TAKEN. When a source moves to and fro, two nodes may take a flow from each other at the
 *    same time, and must not both forget it. So each node has a counter. Offers carry its value as
 *    their stamp, and LB_SAY_TAKEN returns the highest stamp so far. It counts only if that stamp
 *    is from after our own last LB_SAY_TAKEN for the flow. The node that said it last keeps it.
 *  - An end by the flow's peers, whichever node has seen it.
 *  - Any end at the node that has just given us a flow that we did not have, unless that node has
 *    the source again.
 *  - Any end at a time when we had the flow, but not its source.
 *
 * Other ends prove nothing. A node that is cut off inherits all its copies and times them out,
 * while the flows are well at their owner. A second log line is better than a cut.
 */
#include <errno.h>

#include "cluster/copies/replicator_state.h"

/* After an offer, the giver may go on forwarding for about so long. */
#define GIVEN_MS 2000
/* A store that cannot do a job now is asked again at this interval, for a minute at least. */
#define RETRY_MS  20
#define TRIES_MAX 3000u

/* --- states ----------------------------------------------------------------------------------- */

static void owner_set_state(struct replicator_record *r, enum replicator_state state)
{
	r->state = (uint8_t)state;
	r->sent = r->acked = 0;
	r->offered_to = r->given_by = r->ended_by = 0;
	r->is_overdue = r->is_hearsay = false;
	if (state == RECORD_OWN)
		return;
	free(LB_TAKE_PTR(r->offer));
	r->is_merging = false;
}

static void owner_begin(struct lb_replicator *c, struct replicator_record *r)
{
	owner_set_state(r, RECORD_OWN);
	r->is_in_store = true;
	r->since_ns = c->now_ns;
	r->event_ns = 0;
	r->stamp_min = ++c->stamp;
	replicator_record_repeat(c, r);
}

void replicator_owner_void(struct replicator_record *r)
{
	owner_set_state(r, RECORD_VOID);
	r->owners = r->former = r->givers = 0;
}

/* Makes the record a note for all nodes that may have the flow or a copy. */
static void owner_end(struct lb_replicator *c, struct replicator_record *r,
		      enum replicator_state state)
{
	owner_set_state(r, state);
	r->known |= r->owners | r->former | r->givers | r->withdrawn;
	if (r->has_past)
		r->known |= r->source->claimants;
	r->owners = r->former = r->givers = 0;
	r->since_ns = r->event_ns = c->now_ns;
	replicator_record_repeat(c, r);
}

/* They will be asked for all their copies when they answer again. */
static void owner_drop(struct lb_replicator *c, struct replicator_record *r, uint32_t peers)
{
	replicator_for_each_peer (i, r->owners & peers)
		c->peers[i].lacks_copies = true;
	r->owners &= ~peers;
	r->former &= ~peers;
}

/* Once a living node owns the flow, a silent one must not keep the copy alive. */
static void owner_add(struct lb_replicator *c, struct replicator_record *r,
		      const struct replicator_peer *p)
{
	r->owners |= p->bit;
	r->former &= ~p->bit;
	if (r->state == RECORD_COPY)
		owner_drop(c, r, ~(c->reachable | p->bit));
}

void replicator_owner_release(struct lb_replicator *c, struct replicator_record *r,
			      struct replicator_peer *p)
{
	bool was_last = (r->owners | r->former) == p->bit;

	r->owners &= ~p->bit;
	r->former &= ~p->bit;
	r->givers &= ~p->bit;
	/* Its peers have been sent LB_SAY_WITHDRAW since it became a copy, or are about to be. */
	if (was_last && r->state == RECORD_COPY)
		replicator_owner_void(r);
}

static bool owner_may_be_flow(const struct replicator_record *r)
{
	return !r->kind || replicator_kind_is_flow(r->kind);
}

static bool owner_has_no_source(const struct lb_copy *copy)
{
	return !replicator_kind_is_flow(copy->kind) &&
	       !(copy->source[0] | copy->source[1] | copy->source[2] | copy->source[3]);
}

/* Whether <count> records leave room for one of <kind>, where there is room for <max>. */
static bool owner_has_room(uint64_t count, uint64_t max, enum lb_copy_kind kind)
{
	return count < (replicator_kind_is_flow(kind) ? max : max / 2);
}

/* --- our stores ------------------------------------------------------------------------------- */

static void owner_put(struct lb_replicator *c, struct replicator_record *r)
{
	if (r->state == RECORD_OWN) {
		r->sent = r->offered_to = 0;
		replicator_record_repeat(c, r);
	} else if (r->state == RECORD_FINAL && r->is_hearsay && !r->job) {
		r->is_in_store = true;
	} else if (!r->is_in_store && !r->job) {
		owner_begin(c, r);
		r->has_past |= c->params.adopted && replicator_is_searching(c) &&
			       replicator_kind_is_flow(r->kind);
	}
}

void lb_replicator_put(struct lb_replicator *c, int64_t now_ns, const struct lb_copy *copy)
{
	struct replicator_record *r = replicator_record_find(c, copy->id);
	struct replicator_source *s =
		owner_has_no_source(copy) ? &c->no_source : replicator_source_find(c, copy->source);

	replicator_advance(c, now_ns);
	if (!s || (s != &c->no_source && !s->floats))
		return;
	if (!r && (copy->kind == LB_COPY_STICKY ||
		   owner_has_room(c->counts[RECORD_OWN] - c->sticky, c->params.room, copy->kind)))
		r = replicator_record_new(c, copy->id);
	if (r && replicator_record_fill(c, r, s, copy))
		owner_put(c, r);
	else
		c->totals.refused += replicator_kind_is_flow(copy->kind);
	if (r)
		replicator_settle(c, r);
}

void lb_replicator_end(struct lb_replicator *c, int64_t now_ns, uint64_t id, bool by_peers)
{
	struct replicator_record *r = replicator_record_find(c, id);

	replicator_advance(c, now_ns);
	/* An adopted flow may end before it is put. */
	if (!r && by_peers && c->params.adopted && (r = replicator_record_new(c, id)))
		r->is_in_store = r->has_past = true;
	/* The end of an inherited flow may overtake the result of its job. */
	if (!r || !(r->is_in_store || r->job == LB_COPY_JOB_INHERIT))
		return;
	r->is_in_store = false;
	if (r->state != RECORD_FINAL)
		owner_end(c, r, by_peers && owner_may_be_flow(r) ? RECORD_FINAL : RECORD_ENDED);
	replicator_settle(c, r);
}

static void owner_inherited(struct lb_replicator *c, struct replicator_record *r)
{
	uint32_t givers = r->givers & r->owners;

	/* A record that has ended meanwhile has the flow forgotten again. */
	r->is_in_store = true;
	if (r->state == RECORD_OWN) {
		/* The giver may have replaced our copies at the other nodes. */
		r->sent = r->given_by = 0;
		r->event_ns = c->now_ns;
		replicator_record_repeat(c, r);
	} else if (r->state == RECORD_COPY) {
		owner_begin(c, r);
		r->has_past = true;
		r->given_by = (uint8_t)__builtin_ffs((int)givers);
		r->event_ns = c->now_ns;
		r->source->inherited++;
		c->totals.inherited++;
	}
	c->moved_ns = c->moved_ns ?: c->now_ns;
}

/* No store has done anything with the copy, so its owner keeps the flow. */
static void owner_not_inherited(struct lb_replicator *c, struct replicator_record *r)
{
	if (r->state == RECORD_OWN)
		replicator_record_repeat(c, r);
	if (r->state != RECORD_COPY)
		return;
	replicator_for_each_peer (i, r->owners)
		replicator_stream_refuse(&c->peers[i], replicator_record_id(r));
	c->totals.lost += replicator_kind_is_flow(r->kind) && r->is_stranded;
	replicator_owner_void(r);
}

static void owner_finish_inherit(struct lb_replicator *c, struct replicator_record *r, int result)
{
	if (r->is_merging)
		free(LB_TAKE_PTR(r->offer));
	if (result == -EAGAIN || result == -EPROTO) {
		owner_not_inherited(c, r);
	} else if (!result && replicator_kind_is_flow(r->kind)) {
		owner_inherited(c, r);
	} else if (r->state == RECORD_COPY) {
		/* Its peers have been reset, or prompted. */
		c->totals.lost += replicator_kind_is_flow(r->kind);
		owner_end(c, r, RECORD_ENDED);
	} else {
		/* A merge has failed, or the store has already said that it has ended the flow. */
		c->totals.lost += r->state == RECORD_ENDED && replicator_kind_is_flow(r->kind);
		replicator_record_repeat(c, r);
	}
}

void lb_replicator_done(struct lb_replicator *c, int64_t now_ns, uint64_t id, int result)
{
	struct replicator_record *r = replicator_record_find(c, id);

	replicator_advance(c, now_ns);
	c->jobs--;
	if (result == -EAGAIN && ++r->tries < TRIES_MAX) {
		c->jobs_ns = c->now_ns + REPLICATOR_MS(RETRY_MS);
	} else {
		r->tries = 0;
		if (r->job == LB_COPY_JOB_INHERIT)
			owner_finish_inherit(c, r, result);
		else
			r->is_in_store = false;
	}
	r->job = LB_COPY_JOB_NONE;
	r->is_merging = false;
	replicator_settle(c, r);
}

/* False: there is no memory. */
static bool owner_begin_job(struct lb_replicator *c, struct replicator_record *r)
{
	enum lb_copy_job job = r->job ? LB_COPY_JOB_NONE : replicator_record_needs(c, r);
	struct lb_copy copy;

	if (!job)
		return true;
	lb_copy_unpack(&copy, job == LB_COPY_JOB_INHERIT && r->offer ? r->offer : r->copy);
	if (!c->ops->begin_job(c->arg, job, &copy))
		return false;
	r->job = (uint8_t)job;
	r->is_merging = job == LB_COPY_JOB_INHERIT && r->offer;
	c->jobs++;
	return true;
}

void replicator_owner_begin_jobs(struct lb_replicator *c)
{
	if (!c->serves || c->is_halted)
		return;
	while (!lb_list_empty(&c->todo) && c->jobs < LB_REPLICATOR_JOBS_MAX &&
	       c->now_ns >= c->jobs_ns &&
	       owner_begin_job(c, lb_container_of(c->todo.next, struct replicator_record, todo)))
		lb_list_remove(c->todo.next);
	c->is_busy |= !lb_list_empty(&c->todo);
}

/* --- our peers -------------------------------------------------------------------------------- */

/* Whether a note answers the copy <m>. */
static bool owner_knows_end(const struct replicator_record *r, const struct lb_copy_message *m)
{
	return r->state == RECORD_FINAL ||
	       (r->state == RECORD_ENDED && !(m->flags & LB_COPY_IS_ALIVE));
}

/* An offer for a flow that a store has, or is inheriting just now, has later numbers. */
static bool owner_keep_offer(struct replicator_record *r, const struct lb_copy *copy)
{
	uint8_t *packed = realloc(r->offer, lb_copy_packed_size(copy));

	if (!packed)
		return false;
	lb_copy_pack(packed, copy);
	r->offer = packed;
	r->is_merging = false;
	return true;
}

/* False: there is no memory. */
static bool owner_accept(struct lb_replicator *c, struct replicator_record *r,
			 struct replicator_peer *p, struct replicator_source *s,
			 const struct lb_copy_message *m)
{
	bool is_offer = m->flags & LB_COPY_IS_OFFER, is_stranded = m->flags & LB_COPY_IS_STRANDED;

	if (r->state >= RECORD_VOID || (r->state == RECORD_COPY && !is_stranded))
		if (!replicator_record_fill(c, r, s, m->copy))
			return false;
	if (r->state >= RECORD_VOID) {
		owner_set_state(r, RECORD_COPY);
		replicator_record_repeat(c, r);
	}
	if (is_offer && !is_stranded && (r->state == RECORD_OWN || r->job || r->offer) &&
	    !owner_keep_offer(r, m->copy))
		return false;
	if (!is_stranded)
		owner_add(c, r, p);
	r->givers = is_offer ? r->givers | p->bit : r->givers & ~p->bit;
	if (is_offer && r->state == RECORD_OWN)
		replicator_record_repeat(c, r);
	return true;
}

static struct replicator_source *owner_source_of(struct lb_replicator *c,
						 const struct lb_copy_message *m)
{
	enum lb_copy_kind kind = m->copy->kind;

	if (!kind || kind >= LB_COPY_KINDS || !c->ops->takes(c->arg, kind))
		return NULL;
	/* A session cannot be handed over. */
	if (m->flags & LB_COPY_IS_OFFER && !(m->flags & LB_COPY_IS_STRANDED) &&
	    !replicator_kind_is_flow(kind))
		return NULL;
	return owner_has_no_source(m->copy) ? &c->no_source
					    : replicator_source_get(c, m->copy->source);
}

static void owner_hear_copy(struct lb_replicator *c, struct replicator_record *r,
			    struct replicator_peer *p, const struct lb_copy_message *m)
{
	struct replicator_source *s = owner_source_of(c, m);
	bool is_offer = m->flags & LB_COPY_IS_OFFER;
	/* Copies for other nodes must not keep out flows that are to be inherited now. */
	uint64_t room = (uint64_t)c->params.room * (s && s->is_held && is_offer ? 3 : 2);

	if (s && is_offer) {
		p->stream.stamp = m->stamp;
		s->offered_ns = c->now_ns;
	}
	if (s && !r && owner_has_room(c->counts[RECORD_COPY], room, m->copy->kind))
		r = replicator_record_new(c, m->id);
	if (s && r && owner_knows_end(r, m)) {
		r->known |= p->bit;
		r->sent &= ~p->bit;
		replicator_record_repeat(c, r);
	} else if (!s || !r || (r->kind && r->kind != m->copy->kind) ||
		   !owner_accept(c, r, p, s, m)) {
		c->totals.refused += replicator_kind_is_flow(m->copy->kind);
		replicator_stream_refuse(p, m->id);
	}
	if (r)
		replicator_settle(c, r);
}

/* Whether our flow is over because <p> has timed it out or cut it at <ended_ns>. */
static bool owner_believes_end(const struct lb_replicator *c, const struct replicator_record *r,
			       const struct replicator_peer *p, int64_t ended_ns)
{
	const struct replicator_source *s = r->source;

	if (r->given_by == p->index + 1 && !(s->holders & p->bit) &&
	    c->now_ns - r->event_ns < REPLICATOR_MS(GIVEN_MS))
		return true;
	return replicator_kind_is_flow(r->kind) && ended_ns >= r->event_ns &&
	       ended_ns >= s->went_ns && (!s->is_held || ended_ns < s->came_ns);
}

static void owner_hear_end(struct lb_replicator *c, struct replicator_record *r,
			   struct replicator_peer *p, const struct lb_copy_message *m)
{
	replicator_owner_release(c, r, p);
	if (m->flags & LB_END_IS_BY_PEERS && owner_may_be_flow(r) && r->state != RECORD_FINAL) {
		owner_end(c, r, RECORD_FINAL);
		r->is_hearsay = true;
	} else if (r->state == RECORD_OWN) {
		r->ended_by = (uint8_t)(p->index + 1);
		r->sent &= ~p->bit;
		r->acked &= ~p->bit;
		r->offered_to = 0;
		if (owner_believes_end(c, r, p, m->ended_ns))
			replicator_owner_void(r);
		replicator_record_repeat(c, r);
	} else if (r->state == RECORD_COPY && r->offered_to == p->index + 1) {
		/* This answers our offer of a stranded copy. */
		owner_drop(c, r, ~0u);
		replicator_owner_void(r);
	}
}

static void owner_hear_taken(struct lb_replicator *c, struct replicator_record *r,
			     struct replicator_peer *p, uint64_t stamp)
{
	if (r->state == RECORD_OWN && replicator_kind_is_flow(r->kind)) {
		if (!r->source->is_held && !r->offer && stamp >= r->stamp_min) {
			/* The copy stays until the new owner has copies elsewhere. */
			owner_set_state(r, RECORD_COPY);
			r->source->handed_over++;
			c->totals.handed_over++;
		}
		r->offered_to = 0;
		replicator_record_repeat(c, r);
	}
	if (r->state < RECORD_VOID)
		owner_add(c, r, p);
}

void replicator_owner_hear(struct lb_replicator *c, struct replicator_peer *p,
			   const struct lb_copy_message *m)
{
	struct replicator_record *r = replicator_record_find(c, m->id);

	if (m->type == LB_SAY_COPY) {
		if (m->copy->kind == LB_COPY_STICKY)
			c->ops->sticky_came(c->arg, m->copy);
		else
			owner_hear_copy(c, r, p, m);
		return;
	}
	/* The stores may have the flow from an earlier daemon. */
	if (!r && m->type == LB_SAY_END && m->flags & LB_END_IS_BY_PEERS &&
	    replicator_is_searching(c))
		r = replicator_record_new(c, m->id);
	if (!r)
		return;
	if (m->type == LB_SAY_END)
		owner_hear_end(c, r, p, m);
	if (m->type == LB_SAY_WITHDRAW)
		replicator_owner_release(c, r, p);
	if (m->type == LB_SAY_TAKEN)
		owner_hear_taken(c, r, p, m->stamp);
	if (m->type == LB_SAY_REFUSED) {
		r->acked &= ~p->bit;
		c->totals.unplaced += replicator_kind_is_flow(r->kind);
	}
	replicator_settle(c, r);
}

/* --- time ------------------------------------------------------------------------------------- */

static void owner_review_copy(struct lb_replicator *c, struct replicator_record *r, bool is_stale)
{
	const struct replicator_source *s = r->source;
	bool is_flow = replicator_kind_is_flow(r->kind);
	bool is_expired = r->is_stranded && !((r->owners | r->former) & c->reachable) &&
			  c->now_ns - r->event_ns >= REPLICATOR_MS(LB_REPLICATOR_STRANDED_MS);

	r->is_overdue =
		s->is_held && is_flow && (r->is_overdue || (r->owners | r->former) & s->late);
	if (r->job || replicator_record_needs(c, r) || !(is_expired || is_stale))
		return;
	c->totals.expired += is_flow && is_expired;
	owner_drop(c, r, ~c->reachable);
	replicator_owner_void(r);
}

/* A peer that returns may have the flow or a copy from a daemon that cannot tell it any more. */
static void owner_review_note(struct lb_replicator *c, struct replicator_record *r)
{
	uint32_t returned = c->reachable & ~(c->steady | r->sent | r->known);

	r->known |= returned;
	replicator_records_repeat(c, returned);
}

static void owner_review_record(struct lb_replicator *c, struct replicator_record *r,
				struct replicator_peer *p)
{
	bool is_stale = c->now_ns - r->since_ns >= REPLICATOR_MS(LB_REPLICATOR_STALE_MS);
	bool is_wanted = r->source->floats || (r->source == &c->no_source && c->heir_id);

	if (r->state == RECORD_COPY)
		owner_review_copy(c, r, is_stale);
	if (r->state > RECORD_VOID && r->has_past)
		owner_review_note(c, r);
	if (r->state != RECORD_OWN || r->job || (is_wanted && !is_stale))
		return;
	/* The store no longer copies it. That is no reason to forget it there. */
	r->is_in_store = false;
	replicator_owner_void(r);
	replicator_records_repeat(c, r->known);
}

void replicator_owner_review(struct lb_replicator *c)
{
	replicator_records_each(c, NULL, owner_review_record);
}
