/* SPDX-License-Identifier: MIT */
/* The way of a datagram through the daemon's sockets. Each socket gets one batch at a time. */
#include <errno.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "backend/source/origin.h"
#include "base/cleanup.h"
#include "udp/client_port.h"
#include "udp/internal.h"
#include "udp/nat/prepare.h"
#include "udp/offload/offload.h"
#include "udp/proxy_protocol.h"
#include "udp/range.h"
#include "udp/target.h"

/* The tag of a queued question is its flow's generation plus its entry, and perhaps TAG_FRESH. */
#define TAG_FRESH      (1ull << LB_UDP_STAGE_SHIFT) /* conntrack is asked before it leaves */
#define TAG_OF_ANSWERS (UINT64_MAX & ~TAG_FRESH)
/* A timer that fires later than this shows that the worker was held up. */
#define PUNCTUAL_NS 3000000ull
/* An iteration with this many events may have left other sockets for the next one. */
#define BUSY_LOAD 128u
/* More than the buffer of a port holds. */
#define CATCH_UP_BATCHES 512u
/* So many datagrams all listeners with a backlog share in one iteration. Each gets a few. */
#define BACKLOG_SHARED (4 * LB_UDP_BATCH)
#define BACKLOG_LEAST  2u
/* Most rules of this daemon that one datagram passes in a row. */
#define CHAIN_MAX 16u

static uint64_t forward_tag(const struct lb_udp_entry *e)
{
	return (lb_udp_state(lb_udp_flow_of(e)) & ~(LB_UDP_GENERATION - 1)) | lb_udp_number(e);
}

static void forward_drop(struct lb_udp *u, enum lb_udp_drop why, const struct lb_udp_message *m)
{
	lb_count(&u->opts.account->ends.dropped[why], lb_udp_message_count(m));
}

static void forward_on_flush(struct lb_task *t)
{
	lb_udp_offload_pass_on(lb_container_of(t, struct lb_udp, flush));
}

/* Datagrams of all sockets leave at the end of the iteration, so that few calls send them. */
static void forward_send(struct lb_udp_entry *e, unsigned int leg, const struct lb_udp_parcel *p)
{
	if (!e->udp->flush.queued)
		lb_loop_defer(e->udp->loop, &e->udp->flush, forward_on_flush);
	lb_udp_io_send(e->udp->io, p, &e->marks[leg]);
}

/* Notes in the flow that <m> has come from <leg>. One that comes <again> is not counted. */
static enum lb_udp_verdict forward_note(struct lb_udp_entry *e, unsigned int leg,
					const struct lb_udp_message *m, bool again)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint32_t count = lb_udp_message_count(m);
	enum lb_udp_verdict verdict;

	do
		verdict = lb_udp_advance(f, lb_udp_state(f), leg, count);
	while (verdict == LB_UDP_MISSED && lb_udp_takes(lb_udp_state(f), leg));
	if (verdict == LB_UDP_MISSED)
		return verdict;
	lb_udp_count(f, leg, again ? 0 : count, again ? 0 : m->bytes, m->size,
		     lb_loop_now_ns(e->udp->loop));
	if (!again)
		lb_udp_offload_passed(e, leg, m);
	return verdict;
}

/* --- questions -------------------------------------------------------------------------------- */

/* Sends the payload of <m> to the backend of <e>. False: <e> has just ended. */
static bool forward_ask(struct lb_udp_entry *e, const struct lb_udp_message *m, bool again)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_parcel out = {.message = *m};

	if (forward_note(e, LB_LEG_CLIENT, m, again) == LB_UDP_MISSED)
		return false;
	out.socket = e->port->socket;
	out.message.peer = lb_udp_target(e);
	out.message.own = lb_udp_key_own(&f->side[LB_LEG_BACKEND].key);
	out.tag = forward_tag(e) | (lb_udp_offload_queue_check(e) ? TAG_FRESH : 0);
	f->has_header = e->rule->config->proxy_protocol != LB_PROXY_PROTOCOL_OFF;
	if (f->has_header)
		out.prefix = lb_udp_proxy_header(f);
	forward_send(e, LB_LEG_CLIENT, &out);
	return true;
}

void lb_udp_ask_again(struct lb_udp_entry *e, const struct lb_udp_message *m)
{
	(void)forward_ask(e, m, true);
}

static struct lb_addr forward_destination(const struct lb_udp_message *m)
{
	struct lb_addr to = m->own;

	lb_addr_set_port(&to, m->own_port);
	return to;
}

static void forward_question(struct lb_udp_listener *l, const struct lb_udp_message *m)
{
	struct lb_udp_client c = {.rule = l->rule, .addr = m->peer};
	struct lb_udp_entry *e;

	c.key = lb_udp_key_of(&m->peer, &m->own);
	c.key.own_port = htons(m->own_port);
	/* The kernel may forward the last answer in between. The next flow has no question yet. */
	do
		e = lb_udp_flow_for(l->udp, &c);
	while (e && !forward_ask(e, m, false));
}

/* Whether <m> comes from a port at which we answer for a range, and is no question of a flow. */
static bool forward_is_range_answer(struct lb_udp *u, const struct lb_udp_message *m)
{
	const struct lb_addr to = forward_destination(m);
	const struct lb_udp_key sent = lb_udp_key_of(&to, &m->peer);

	return lb_udp_range_has_outlet(u, &m->peer) ||
	       (lb_udp_ports_find(u->ports, lb_addr_port(&m->peer)) &&
		!lb_udp_find(u, LB_LEG_BACKEND, &sent));
}

/* Whether the answer to <m> would come to one of our listeners, and so go round for ever. */
static bool forward_is_own(struct lb_udp *u, const struct lb_udp_message *m)
{
	const struct lb_udp_listener *l = lb_udp_listener_at(u, &m->peer);
	struct lb_addr host = m->peer;

	/* Clients on this host have ports inside a range too. */
	if (lb_udp_is_by_range(l, &m->peer) && !forward_is_range_answer(u, m))
		return false;
	lb_addr_set_port(&host, 0);
	return l && (!lb_addr_is_any(&l->addr) || lb_addr_equal(&host, &m->own) ||
		     lb_origin_of(&host, lb_loop_now_ns(u->loop)).kind == LB_ORIGIN_THIS_HOST);
}

/* Whether the rule of <l> has sent <m> itself, perhaps by way of other rules. */
static bool forward_has_circled(const struct lb_udp_listener *l, const struct lb_udp_message *m)
{
	struct lb_addr to = forward_destination(m);
	struct lb_udp_key sent = lb_udp_key_of(&to, &m->peer);

	for (uint32_t i = 0; i < CHAIN_MAX; i++) {
		const struct lb_udp_entry *e = lb_udp_find_at_socket(l->udp, &sent);
		const struct lb_udp_key *came;
		struct lb_addr from;

		if (!e || e->rule == l->rule)
			return e;
		came = &lb_udp_flow_of(e)->side[LB_LEG_CLIENT].key;
		to = lb_udp_key_own(came);
		from = lb_udp_key_peer(came);
		sent = lb_udp_key_of(&to, &from);
	}
	return true;
}

/* Linux delivers what is sent to the address :: to this host, so it is no client's. */
static bool forward_is_from_client(const struct lb_udp_listener *l, const struct lb_udp_message *m)
{
	return !lb_addr_is_any(&m->peer) && !forward_is_own(l->udp, m) &&
	       !(lb_udp_ports_find(l->udp->ports, lb_addr_port(&m->peer)) &&
		 forward_has_circled(l, m));
}

/*
 * Forwards <m>, which has its <own_port>, for the rule of its destination. Its socket may have
 * another rule: a datagram may have waited there while its address got a rule of its own. <l> is
 * the listener that has received it, or NULL.
 */
static void forward_from_client(struct lb_udp *u, struct lb_udp_listener *l,
				const struct lb_udp_message *m)
{
	const struct lb_addr own = forward_destination(m);
	const struct lb_udp_key key = lb_udp_key_of(&m->peer, &own);
	struct lb_udp_listener *owner =
		l && lb_addr_equal(&l->addr, &own) ? l : lb_udp_listener_at(u, &own);

	if (!l || lb_udp_is_by_range(l, &own))
		l = lb_udp_range_is_late(u, &key) ? NULL : owner;
	else if (lb_addr_is_any(&l->addr) && owner)
		l = owner;
	if (!m->own.sa.sa_family || (l && !forward_is_from_client(l, m))) {
		forward_drop(u, LB_UDP_DROP_ADDRESS, m);
	} else if (!l) {
		forward_drop(u, LB_UDP_DROP_NO_FLOW, m);
	} else if (l->rule->config->udp.per_datagram) {
		for (uint32_t i = 0; i < lb_udp_message_count(m); i++) {
			const struct lb_udp_message one = lb_udp_message_at(m, i);

			forward_question(l, &one);
		}
	} else {
		forward_question(l, m);
	}
}

static void forward_answer(struct lb_udp_entry *e, const struct lb_udp_message *m);

/* Returns the flow that <m> answers. A listener gets these at the ports that it has taken over. */
static struct lb_udp_entry *forward_find_answered(struct lb_udp *u, const struct lb_udp_message *m)
{
	const struct lb_addr own = forward_destination(m);
	const struct lb_udp_key key = lb_udp_key_of(&m->peer, &own);

	return lb_udp_ports_find(u->ports, m->own_port) ? lb_udp_find_at_socket(u, &key) : NULL;
}

uint32_t lb_udp_read_listener(struct lb_udp_listener *l, uint32_t most)
{
	struct lb_udp_message batch[LB_UDP_BATCH];
	uint32_t count;

	if (l->udp->paused) {
		lb_udp_watch_pause(l->udp->loop, &l->watch);
		return 0;
	}
	if (lb_udp_listener_waits(l))
		return 0;
	count = lb_udp_io_receive(l->udp->io, l->socket, most, batch);
	/* A client that has its answer must not be refused because its flow still counts. */
	lb_udp_offload_collect(l->udp);
	for (struct lb_udp_message *m = batch; m < batch + count; m++) {
		struct lb_udp_entry *e;

		m->own_port = m->own_port ?: lb_addr_port(&l->addr);
		e = forward_find_answered(l->udp, m);
		if (e)
			forward_answer(e, m);
		else
			forward_from_client(l->udp, l, m);
	}
	return count;
}

/* A TCP client of this worker waits for several iterations, so many listeners must not add up. */
void lb_udp_on_listener(struct lb_watch *w, uint32_t events)
{
	struct lb_udp_listener *l = lb_container_of(w, struct lb_udp_listener, watch);
	struct lb_udp_backlog *b = &l->udp->backlog;
	uint64_t now_ns = lb_loop_now_ns(l->udp->loop);
	uint32_t most;

	if (b->at_ns != now_ns)
		*b = (struct lb_udp_backlog){.at_ns = now_ns, .before = b->now};
	most = BACKLOG_SHARED / MAX(MAX(b->before, b->now), BACKLOG_SHARED / LB_UDP_BATCH);
	most = MAX(most, BACKLOG_LEAST);
	if (lb_udp_read_listener(l, most) == most)
		b->now++;
}

/* Other clients' datagrams may have come before the socket was connected. */
void lb_udp_on_flow_socket(struct lb_watch *w, uint32_t events)
{
	const struct lb_udp_flow_socket *s = lb_container_of(w, struct lb_udp_flow_socket, watch);
	struct lb_udp_message batch[LB_UDP_BATCH];
	uint32_t count = lb_udp_io_receive(s->udp->io, s->socket, LB_UDP_BATCH, batch);

	for (struct lb_udp_message *m = batch; m < batch + count; m++) {
		struct lb_addr own = m->own, client = {0};
		struct lb_udp_listener *l;

		if (s->entry)
			client = lb_udp_client_of(lb_udp_flow_of(s->entry));
		if (s->entry && lb_addr_equal(&client, &m->peer) && forward_ask(s->entry, m, false))
			continue;
		m->own_port = s->port;
		lb_addr_set_port(&own, s->port);
		l = lb_udp_listener_at(s->udp, &own);
		if (l && forward_is_from_client(l, m))
			forward_question(l, m);
		else
			forward_drop(s->udp, LB_UDP_DROP_STOPPING, m);
	}
}

/* --- answers ---------------------------------------------------------------------------------- */

/* The socket that sends to a client from <own>. <s> is that of its flow, or NULL. */
static const struct lb_udp_socket *forward_socket_at(struct lb_udp *u, const struct lb_addr *own,
						     const struct lb_udp_flow_socket *s)
{
	const struct lb_udp_listener *l = lb_udp_listener_at(u, own);

	if (l && !lb_udp_is_by_range(l, own))
		return &l->socket;
	if (s)
		return &s->socket;
	return l ? lb_udp_range_socket(u, own) : NULL;
}

static void forward_answer(struct lb_udp_entry *e, const struct lb_udp_message *m)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_message out = *m;
	const struct lb_udp_flow_socket *s = lb_udp_flow_socket_of(e);
	const struct lb_udp_socket *socket;

	out.peer = lb_udp_client_of(f);
	out.own = lb_udp_own_of(f);
	if (forward_note(e, LB_LEG_BACKEND, m, false) == LB_UDP_TAKEN_LAST)
		lb_udp_end(e, LB_REASON_DONE, 0);
	socket = forward_socket_at(e->udp, &out.own, s);
	if (socket && !lb_addr_is_any(&out.peer))
		forward_send(e, LB_LEG_BACKEND,
			     &(struct lb_udp_parcel){
				     .socket = *socket, .message = out, .tag = TAG_OF_ANSWERS});
	else
		forward_drop(e->udp, LB_UDP_DROP_UNSENT, m);
}

/* <m> has come to our local <port>, and is no answer. A rule may listen there too. */
static void forward_stray(struct lb_udp *u, uint16_t port, struct lb_udp_message *m)
{
	struct lb_addr own;

	m->own_port = port;
	own = forward_destination(m);
	if (lb_udp_listener_at(u, &own))
		forward_from_client(u, NULL, m);
	else
		forward_drop(u, LB_UDP_DROP_NO_FLOW, m);
}

void lb_udp_on_port(void *arg, struct lb_udp_port *port, uint32_t events)
{
	struct lb_udp_message batch[LB_UDP_BATCH];
	struct lb_udp *u = arg;
	uint32_t count;

	if (events & EPOLLERR)
		lb_udp_read_errors(u, port);
	count = lb_udp_io_receive(u->io, port->socket, LB_UDP_BATCH, batch);
	port->behind = count == LB_UDP_BATCH;
	for (uint32_t i = 0; i < count;) {
		struct lb_udp_message *m = &batch[i++];
		struct lb_udp_key key = lb_udp_key_of(&m->peer, &m->own);
		struct lb_udp_entry *e;

		key.own_port = htons(port->number);
		e = lb_udp_find_at_socket(u, &key);
		/* Where an answer may end the flow, the next one is late and counts apart. */
		while (e && !lb_udp_flow_of(e)->answers && i < count &&
		       lb_udp_io_join(m, &batch[i]))
			i++;
		if (e)
			forward_answer(e, m);
		else
			forward_stray(u, port->number, m);
	}
}

void lb_udp_catch_up(struct lb_udp_entry *e)
{
	const struct lb_loop *loop = e->udp->loop;

	if (!e->port)
		return;
	/* Otherwise this iteration has just emptied the socket, or found it empty. */
	if (lb_loop_now_ns(loop) > lb_udp_flow_of(e)->rest_until_ns + PUNCTUAL_NS ||
	    lb_loop_load(loop) >= BUSY_LOAD)
		e->port->behind = true;
	for (uint32_t i = 0; i < CATCH_UP_BATCHES && e->port && e->port->behind; i++)
		lb_udp_on_port(e->udp, e->port, EPOLLIN);
}

/* --- parcels ---------------------------------------------------------------------------------- */

void lb_udp_before_sending(void *arg, const struct lb_udp_parcel *all, uint32_t count)
{
	struct lb_udp_entry *fresh[LB_UDP_SEND_MAX];
	const struct lb_udp *u = arg;
	uint32_t n = 0;

	for (const struct lb_udp_parcel *p = all; p < all + count; p++) {
		uint32_t entry = (uint32_t)p->tag;

		/* The entry may have another flow by now, which has its own parcel. */
		if (p->tag & TAG_FRESH && lb_udp_offload_awaits_check(&u->entries[entry]) &&
		    (lb_udp_state(&u->opts.table.flows[entry]) ^ p->tag) < LB_UDP_GENERATION)
			fresh[n++] = &u->entries[entry];
	}
	if (n)
		lb_udp_offload_check(fresh, n);
}

/* Whether <error> of sendmsg(2) is about this datagram or this host, and not about the backend. */
static bool forward_is_passing(int error)
{
	return error == EAGAIN || error == ENOBUFS || error == ENOMEM || error == EMSGSIZE;
}

void lb_udp_on_unsent(void *arg, uint64_t tag, const struct lb_udp_message *m, int error)
{
	struct lb_udp *u = arg;
	struct lb_udp_entry *e = tag == TAG_OF_ANSWERS ? NULL : &u->entries[(uint32_t)tag];

	if (e && forward_tag(e) != (tag & ~TAG_FRESH))
		e = NULL;
	if (e && e->rule)
		lb_udp_revoke_lease(e);
	if (e && !forward_is_passing(error)) {
		if (e->rule)
			lb_udp_offload_refused(e);
		if (!e->rule || !lb_udp_outlasts(e, error)) {
			lb_udp_refused(e, m, error);
			return;
		}
	}
	forward_drop(u, LB_UDP_DROP_UNSENT, m);
}
