/* SPDX-License-Identifier: MIT */
/* The way of a datagram through the daemon's sockets. Each socket gets one batch at a time. */
#include <errno.h>
#include <poll.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "backend/source/origin.h"
#include "base/cleanup.h"
#include "udp/client_port.h"
#include "udp/copy/copy.h"
#include "udp/offload/offload.h"
#include "udp/proxy_protocol.h"
#include "udp/range.h"
#include "udp/shard.h"
#include "udp/target.h"
#include "udp/turn.h"

/* The tag of a queued question is its flow's generation plus its entry, and perhaps TAG_FRESH. */
#define TAG_FRESH      (1ull << LB_UDP_STAGE_SHIFT) /* conntrack is asked before it leaves */
#define TAG_OF_ANSWERS (UINT64_MAX & ~TAG_FRESH)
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

static void forward_send(struct lb_udp *u, const struct lb_udp_parcel *p)
{
	lb_count(&u->sent, lb_udp_message_count(&p->message));
	lb_udp_flush_soon(u);
	lb_udp_io_send(u->io, p);
}

/* Drops <m>, which has come from <leg>, if <e> is parked. Returns whether it has. */
static bool forward_drop_parked(struct lb_udp_entry *e, unsigned int leg,
				const struct lb_udp_message *m)
{
	if (!e->is_parked || !lb_udp_park_drops(e, leg))
		return false;
	forward_drop(e->udp, LB_UDP_DROP_UNSENT, m);
	return true;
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

	if (forward_drop_parked(e, LB_LEG_CLIENT, m))
		return true;
	if (forward_note(e, LB_LEG_CLIENT, m, again) == LB_UDP_MISSED)
		return false;
	if (!lb_udp_awaits_only_answer(f))
		lb_udp_port_prepare(e->port);
	out.socket = e->port->socket;
	out.parcels = &e->port->parcels;
	out.message.peer = lb_udp_target(e);
	out.message.own = lb_udp_key_own(&f->side[LB_LEG_BACKEND].key);
	out.tag = forward_tag(e) | (lb_udp_offload_queue_check(e) ? TAG_FRESH : 0);
	f->has_header = e->rule->config->proxy_protocol != LB_PROXY_PROTOCOL_OFF;
	if (f->has_header)
		out.prefix = lb_udp_proxy_header(f);
	forward_send(e->udp, &out);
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

/* The key with which <m> has come. */
static struct lb_udp_key forward_key_of(const struct lb_udp_message *m)
{
	struct lb_udp_key key = lb_udp_key_of(&m->peer, &m->own);

	key.own_port = htons(m->own_port);
	return key;
}

static void forward_on_question(struct lb_udp *u, struct lb_udp_inbox_message *msg);

static void forward_lose_question(struct lb_udp *u, const struct lb_udp_inbox_message *msg)
{
	lb_udp_lane_release(u, msg->question.lane);
	forward_drop(u, LB_UDP_DROP_OVERFLOW, &msg->datagrams);
}

static void forward_post_question(struct lb_udp *u, struct lb_udp *to,
				  const struct lb_udp_question *q, const struct lb_udp_message *m)
{
	const struct lb_udp_inbox_message msg = {
		.fn = forward_on_question, .datagrams = *m, .question = *q};

	if (!to || !lb_udp_post(u, to, &msg))
		forward_lose_question(u, &msg);
}

static void forward_set_aside(struct lb_udp *u, const struct lb_udp_question *q,
			      const struct lb_udp_message *m)
{
	const struct lb_udp_inbox_message msg = {
		.fn = forward_on_question, .datagrams = *m, .question = *q};

	if (!lb_udp_set_aside(u, q->listener->rule, &msg))
		forward_lose_question(u, &msg);
}

/* Gives <m> to its client's flow. Returns NULL, or another shard that has to do so. */
static struct lb_udp *forward_to_flow(struct lb_udp *u, struct lb_udp_question *q,
				      const struct lb_udp_message *m)
{
	struct lb_udp_client c = {.rule = q->listener->rule,
				  .addr = m->peer,
				  .key = forward_key_of(m),
				  .question = q};

	/* The kernel may forward the last answer in between. The next flow has no question yet. */
	for (;;) {
		struct lb_udp_entry *e = lb_udp_flow_for(u, &c);

		if (!e || forward_ask(e, m, false))
			return c.onward;
	}
}

/* The home passes on no client of such a rule. */
static void forward_singly(struct lb_udp *u, const struct lb_udp_question *q,
			   const struct lb_udp_message *m)
{
	for (uint32_t i = 0; i < lb_udp_message_count(m); i++) {
		const struct lb_udp_message one = lb_udp_message_at(m, i);

		(void)forward_to_flow(u, &(struct lb_udp_question){.listener = q->listener}, &one);
	}
}

/* Returns the shard to which the lane of <q> leads from now on. NULL: <u> has handled <m>. */
static struct lb_udp *forward_or_pass(struct lb_udp *u, struct lb_udp_question *q,
				      const struct lb_udp_message *m)
{
	struct lb_udp *to;

	if (u == u->home && q->listener->rule->config->udp.per_datagram) {
		forward_singly(u, q, m);
		return NULL;
	}
	if (!forward_to_flow(u, q, m))
		return NULL;
	/* Earlier datagrams of the client must leave first. A retry may then begin its flow. */
	lb_udp_flush(u);
	to = forward_to_flow(u, q, m);
	if (to && !lb_udp_lane_may_pass(q->lane, to)) {
		forward_drop(u, LB_UDP_DROP_OVERFLOW, m);
		return NULL;
	}
	if (to)
		lb_udp_lane_pass(q->lane, u, to);
	return to;
}

/* <m> is in a lane that has led it to <u>. */
static void forward_question(struct lb_udp *u, struct lb_udp_question *q,
			     const struct lb_udp_message *m)
{
	struct lb_udp *to;

	if (lb_udp_must_set_aside(u, q->listener->rule)) {
		forward_set_aside(u, q, m);
		return;
	}
	to = lb_udp_lane_next(q->lane, u) ?: forward_or_pass(u, q, m);
	if (to)
		forward_post_question(u, to, q, m);
	else
		lb_udp_lane_done(u, q->lane);
}

static void forward_on_question(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	forward_question(u, &msg->question, &msg->datagrams);
}

/* Sends <m> on its way to the rule of <l>. It has come by a socket that is no listener. */
static void forward_stray_question(struct lb_udp *u, struct lb_udp_listener *l,
				   const struct lb_udp_message *m, bool has_paid)
{
	const struct lb_udp_key key = forward_key_of(m);
	const struct lb_udp_way way = lb_udp_turn_way(u, l, &key);
	const struct lb_udp_question q = {.listener = l, .lane = way.lane, .has_paid = has_paid};

	forward_post_question(u, way.to, &q, m);
}

void lb_udp_ask_anew(struct lb_udp *u, const struct lb_addr *client, const struct lb_addr *own,
		     const struct lb_udp_message *m)
{
	struct lb_udp_listener *l = lb_udp_listener_at(u, own);
	struct lb_udp_message asked = *m;

	asked.peer = *client;
	asked.own = *own;
	asked.own_port = lb_addr_port(own);
	lb_addr_set_port(&asked.own, 0);
	if (l)
		forward_stray_question(u, l, &asked, true);
	else
		forward_drop(u, LB_UDP_DROP_STOPPING, m);
}

/* Whether <m> comes from a port at which we answer for a range, and is no question of a flow. */
static bool forward_is_range_answer(struct lb_udp *u, const struct lb_udp_message *m)
{
	const struct lb_addr to = forward_destination(m);
	const struct lb_udp_key sent = lb_udp_key_of(&to, &m->peer);

	return lb_udp_range_has_outlet(u, &m->peer) ||
	       (lb_udp_ports_find(u->ports, lb_addr_port(&m->peer)) &&
		lb_udp_table_find(&u->opts.table, LB_LEG_BACKEND, &sent) == LB_UDP_NO_ENTRY);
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
static bool forward_has_circled(const struct lb_udp *u, const struct lb_udp_listener *l,
				const struct lb_udp_message *m)
{
	struct lb_addr to = forward_destination(m);
	struct lb_udp_key sent = lb_udp_key_of(&to, &m->peer);

	for (uint32_t i = 0; i < CHAIN_MAX; i++) {
		uint32_t entry = lb_udp_entry_at_socket(u, &sent);
		const struct lb_udp_key *came;
		struct lb_addr from;

		if (entry == LB_UDP_NO_ENTRY)
			return false;
		/* Another shard may keep the entry, so the pointer is only compared. */
		if (__atomic_load_n(&u->entries[entry].rule, __ATOMIC_RELAXED) == l->rule)
			return true;
		came = &u->opts.table.flows[entry].side[LB_LEG_CLIENT].key;
		to = lb_udp_key_own(came);
		from = lb_udp_key_peer(came);
		sent = lb_udp_key_of(&to, &from);
	}
	return true;
}

/* Linux delivers what is sent to the address :: to this host, so it is no client's. */
static bool forward_is_from_client(struct lb_udp *u, const struct lb_udp_listener *l,
				   const struct lb_udp_message *m)
{
	return !lb_addr_is_any(&m->peer) && !forward_is_own(u, m) &&
	       !(lb_udp_ports_find(u->ports, lb_addr_port(&m->peer)) &&
		 forward_has_circled(u, l, m));
}

/*
 * Returns the listener with the rule for <m>, which has its <own_port>. NULL: it is dropped. <l> is
 * the listener that has received it, or NULL. That may have another rule: a datagram may have
 * waited there while its address got a rule of its own.
 */
static struct lb_udp_listener *forward_listener_for(struct lb_udp *u, struct lb_udp_listener *l,
						    const struct lb_udp_message *m)
{
	const struct lb_addr own = forward_destination(m);
	const struct lb_udp_key key = forward_key_of(m);
	struct lb_udp_listener *owner =
		l && lb_addr_equal(&l->addr, &own) ? l : lb_udp_listener_at(u, &own);

	if (!l || lb_udp_is_by_range(l, &own))
		l = lb_udp_range_is_late(u, &key) ? NULL : owner;
	else if (lb_addr_is_any(&l->addr) && owner)
		l = owner;
	if (!m->own.sa.sa_family || (l && !forward_is_from_client(u, l, m))) {
		forward_drop(u, LB_UDP_DROP_ADDRESS, m);
		return NULL;
	}
	if (!l)
		forward_drop(u, LB_UDP_DROP_NO_FLOW, m);
	return l;
}

static void forward_to_keeper(struct lb_udp *u, uint32_t entry, const struct lb_udp_message *m);

/* Returns the entry that <m> answers. A listener gets these at the ports that it has taken over. */
static uint32_t forward_find_answered(struct lb_udp *u, const struct lb_udp_message *m)
{
	const struct lb_udp_key key = forward_key_of(m);

	return lb_udp_ports_find(u->ports, m->own_port) ? lb_udp_entry_at_socket(u, &key)
							: LB_UDP_NO_ENTRY;
}

/*
 * Posts <m>, which the reader of <l> has read, or else returns in *ret that this shard has to
 * handle it. The reader must just have handled the questions in its inbox.
 */
static void forward_sort(struct lb_udp_listener *l, const struct lb_udp_message *m,
			 struct lb_udp_question *ret)
{
	const struct lb_udp_key key = forward_key_of(m);
	struct lb_udp *u = l->reader;
	uint32_t entry = forward_find_answered(u, m);
	struct lb_udp_question q = {0};
	struct lb_udp_way way;

	*ret = q;
	if (entry != LB_UDP_NO_ENTRY) {
		forward_to_keeper(u, entry, m);
		return;
	}
	q.listener = forward_listener_for(u, l, m);
	if (!q.listener)
		return;
	way = lb_udp_turn_way(u, q.listener, &key);
	q.lane = way.lane;
	lb_udp_turn_note(l, &way);
	if (way.to == u)
		*ret = q;
	else
		forward_post_question(u, way.to, &q, m);
}

/* Forwards up to <most> messages of <l>. Returns their number. Another shard may read it then. */
static uint32_t forward_read(struct lb_udp_listener *l, uint32_t most)
{
	struct lb_udp_message batch[LB_UDP_BATCH];
	struct lb_udp_question own[LB_UDP_BATCH];
	struct lb_udp *u = l->reader;
	uint32_t count;

	if (u->paused) {
		lb_udp_watch_pause(u->loop, &l->watch);
		return 0;
	}
	if (lb_udp_listener_waits(l))
		return 0;
	__atomic_store_n(&l->is_being_read, true, __ATOMIC_SEQ_CST);
	count = lb_udp_io_receive(u->io, l->socket, most, batch);
	/* A client that has its answer must not be refused because its flow still counts. */
	lb_udp_offload_collect(u);
	lb_udp_inbox_run(u);
	for (uint32_t i = 0; i < count; i++) {
		batch[i].own_port = batch[i].own_port ?: lb_addr_port(&l->addr);
		forward_sort(l, &batch[i], &own[i]);
	}
	__atomic_store_n(&l->is_being_read, false, __ATOMIC_SEQ_CST);
	if (!l->has_limits)
		lb_udp_turn_pass(l, count);
	lb_udp_wake_others(u);
	for (uint32_t i = 0; i < count; i++)
		if (own[i].listener)
			forward_question(u, &own[i], &batch[i]);
	if (l->has_limits)
		lb_udp_turn_pass(l, count);
	return count;
}

void lb_udp_read_listener(struct lb_udp_listener *l)
{
	(void)forward_read(l, LB_UDP_BATCH);
}

/* A TCP client of this worker waits for several iterations, so many listeners must not add up. */
void lb_udp_on_listener(struct lb_watch *w, uint32_t events)
{
	struct lb_udp_listener *l = lb_container_of(w, struct lb_udp_listener, watch);
	struct lb_udp_backlog *b = &l->reader->backlog;
	uint64_t now_ns = lb_loop_now_ns(l->reader->loop);
	uint32_t most;

	if (b->at_ns != now_ns)
		*b = (struct lb_udp_backlog){.at_ns = now_ns, .before = b->now};
	most = BACKLOG_SHARED / MAX(MAX(b->before, b->now), BACKLOG_SHARED / LB_UDP_BATCH);
	most = MAX(most, BACKLOG_LEAST);
	if (forward_read(l, most) == most)
		b->now++;
}

/* Other clients' datagrams may have come before the socket was connected. */
void lb_udp_on_flow_socket(struct lb_watch *w, uint32_t events)
{
	const struct lb_udp_flow_socket *s = lb_container_of(w, struct lb_udp_flow_socket, watch);
	struct lb_udp_message batch[LB_UDP_BATCH];
	uint32_t count;

	lb_udp_inbox_run(s->udp);
	count = lb_udp_io_receive(s->udp->io, s->socket, LB_UDP_BATCH, batch);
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
		if (l && forward_is_from_client(s->udp, l, m))
			forward_stray_question(s->udp, l, m, false);
		else
			forward_drop(s->udp, LB_UDP_DROP_STOPPING, m);
	}
}

/* --- answers ---------------------------------------------------------------------------------- */

/* Gives the answer <p> a socket with its address. <s> is that of its flow, or NULL. */
static bool forward_find_socket(struct lb_udp *u, const struct lb_udp_flow_socket *s,
				struct lb_udp_parcel *p)
{
	const struct lb_addr *own = &p->message.own;
	const struct lb_udp_listener *l = lb_udp_listener_at(u, own);

	/*
	 * For a device without checksum offload, udp_send_skb() leaves a partial checksum in joined
	 * datagrams, which the rule of host/source_port.h would update like a complete one.
	 */
	p->singly = l && l->via;
	if (l && !lb_udp_is_by_range(l, own))
		p->socket = l->socket;
	else if (s)
		p->socket = s->socket;
	else
		return l && lb_udp_range_socket(u, own, p);
	return true;
}

static void forward_answer(struct lb_udp_entry *e, const struct lb_udp_message *m)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_parcel out = {.message = *m, .tag = TAG_OF_ANSWERS};
	const struct lb_udp_flow_socket *s = lb_udp_flow_socket_of(e);
	struct lb_udp *u = e->udp;

	if (forward_drop_parked(e, LB_LEG_BACKEND, m))
		return;
	out.message.peer = lb_udp_client_of(f);
	out.message.own = lb_udp_own_of(f);
	/* The last answer must leave before another shard begins the client's next flow. */
	if (e->rule && f->answers)
		(void)lb_udp_lane_hold(e);
	if (forward_note(e, LB_LEG_BACKEND, m, false) == LB_UDP_TAKEN_LAST)
		lb_udp_end(e, LB_REASON_DONE, 0);
	if (!lb_addr_is_any(&out.message.peer) && forward_find_socket(u, s, &out))
		forward_send(u, &out);
	else
		forward_drop(u, LB_UDP_DROP_UNSENT, m);
	if (out.parcels)
		__atomic_fetch_sub(out.parcels, 1, __ATOMIC_RELEASE);
}

static void forward_on_answer(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	const struct lb_udp_key key = forward_key_of(&msg->datagrams);
	struct lb_udp_entry *e = lb_udp_find_at_socket(u, &key);

	if (e)
		forward_answer(e, &msg->datagrams);
	else
		forward_drop(u, LB_UDP_DROP_NO_FLOW, &msg->datagrams);
}

/* <m> is an answer for <entry>. It must not overtake one that another shard has read. */
static void forward_to_keeper(struct lb_udp *u, uint32_t entry, const struct lb_udp_message *m)
{
	const struct lb_udp_inbox_message msg = {
		.fn = forward_on_answer, .datagrams = *m, .entry = entry};
	struct lb_udp *keeper = lb_udp_keeper(u, entry);

	if (keeper == u && !lb_udp_inboxes_have_answers(u, entry))
		forward_answer(lb_udp_kept(u, entry), m);
	else if (!keeper || !lb_udp_post_answer(u, keeper, &msg))
		forward_drop(u, keeper ? LB_UDP_DROP_OVERFLOW : LB_UDP_DROP_NO_FLOW, m);
}

/* <m> has come to a local port, and is no answer. A rule may listen there too. */
static void forward_stray(struct lb_udp *u, const struct lb_udp_message *m)
{
	const struct lb_addr own = forward_destination(m);
	struct lb_udp_listener *l;

	if (!lb_udp_listener_at(u, &own)) {
		forward_drop(u, LB_UDP_DROP_NO_FLOW, m);
		return;
	}
	l = forward_listener_for(u, NULL, m);
	if (l)
		forward_stray_question(u, l, m, false);
}

void lb_udp_on_port(void *arg, struct lb_udp_port *port, uint32_t events)
{
	struct lb_udp_message batch[LB_UDP_BATCH];
	struct lb_udp *u = arg;
	uint32_t count;

	lb_udp_port_prepare(port);
	if (events & EPOLLERR)
		lb_udp_read_errors(u, port);
	__atomic_store_n(&port->is_being_read, true, __ATOMIC_SEQ_CST);
	count = lb_udp_io_receive(u->io, port->socket, LB_UDP_BATCH, batch);
	port->behind = count == LB_UDP_BATCH;
	for (uint32_t i = 0; i < count;) {
		struct lb_udp_message *m = &batch[i++];
		struct lb_udp_key key;
		uint32_t entry;

		m->own_port = port->number;
		key = forward_key_of(m);
		entry = lb_udp_entry_at_socket(u, &key);
		if (entry == LB_UDP_NO_ENTRY) {
			forward_stray(u, m);
			continue;
		}
		/* Where an answer may end the flow, the next one is late and counts apart. */
		while (!u->opts.table.flows[entry].answers && i < count &&
		       lb_udp_io_join(m, &batch[i]))
			i++;
		forward_to_keeper(u, entry, m);
	}
	if (count && !port->behind)
		__atomic_store_n(&port->emptied_ns, lb_loop_now_ns(u->loop), __ATOMIC_SEQ_CST);
	__atomic_store_n(&port->is_being_read, false, __ATOMIC_SEQ_CST);
}

/* Whether the shard that reads <port> has posted all that came before <ns>. */
static bool forward_is_posted(const struct lb_udp_port *port, uint64_t ns)
{
	struct pollfd p = {.fd = port->socket.fd, .events = POLLIN};

	if (__atomic_load_n(&port->emptied_ns, __ATOMIC_SEQ_CST) >= ns)
		return true;
	return poll(&p, 1, 0) >= 0 && !(p.revents & POLLIN) &&
	       !__atomic_load_n(&port->is_being_read, __ATOMIC_SEQ_CST);
}

bool lb_udp_catch_up(struct lb_udp_entry *e)
{
	uint64_t until_ns = lb_udp_flow_of(e)->rest_until_ns;
	struct lb_udp_port *port = e->port;
	uint32_t entry = lb_udp_number(e);
	struct lb_udp *u = e->udp;

	if (!port)
		return true;
	if (lb_udp_port_reader(port) != u)
		return forward_is_posted(port, until_ns) && !lb_udp_inboxes_have_answers(u, entry);
	if (lb_loop_seen_ns(u->loop) < until_ns && !forward_is_posted(port, until_ns))
		port->behind = true;
	for (uint32_t i = 0; i < CATCH_UP_BATCHES && port->behind; i++)
		lb_udp_on_port(u, port, EPOLLIN);
	return !lb_udp_inboxes_have_answers(u, entry);
}

/* --- parcels ---------------------------------------------------------------------------------- */

/* Returns the entry of a parcel. NULL: it is an answer, or the entry has another flow by now. */
static struct lb_udp_entry *forward_entry_of(const struct lb_udp *u, uint64_t tag)
{
	struct lb_udp_entry *e;

	if (tag == TAG_OF_ANSWERS || lb_udp_keeper(u, (uint32_t)tag) != u)
		return NULL;
	e = &u->entries[(uint32_t)tag];
	return forward_tag(e) == (tag & ~TAG_FRESH) ? e : NULL;
}

void lb_udp_before_sending(void *arg, const struct lb_udp_parcel *all, uint32_t count)
{
	struct lb_udp_entry *fresh[LB_UDP_SEND_MAX];
	const struct lb_udp *u = arg;
	uint32_t n = 0;

	for (const struct lb_udp_parcel *p = all; p < all + count; p++) {
		struct lb_udp_entry *e = p->tag & TAG_FRESH ? forward_entry_of(u, p->tag) : NULL;

		if (e && e->check == LB_UDP_CHECK_QUEUED)
			fresh[n++] = e;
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
	struct lb_udp_entry *e = forward_entry_of(u, tag);

	if (e && !forward_is_passing(error) &&
	    !(e->rule && lb_udp_park(e, LB_UDP_LOOK_AFTER_ERROR))) {
		if (e->rule)
			lb_udp_offload_refused(e);
		if (!e->rule || !lb_udp_outlasts(e, error)) {
			lb_udp_refused(e, m, error);
			return;
		}
	}
	forward_drop(u, LB_UDP_DROP_UNSENT, m);
}
