/* SPDX-License-Identifier: MIT */
/*
 * tc_nat and tc_graft under random histories of a few flows. Clients and backends are small models
 * of TCP. The network between them and the programs loses, repeats and reorders packets, and adds
 * some with wrong numbers. Time passes, the rule changes, and two CPUs work at once.
 *
 * The test knows no fault. It judges by what went over the network: see enum law.
 *
 * LB_HISTORIES says how many histories are run, LB_SEED the number of the first one, and LB_TRACE
 * prints their packets. A history repeats exactly, except for who wins when two CPUs meet.
 */
#include <inttypes.h>
#include <sys/param.h>

#include <lb/proxy_header.h>

#include "base/hash.h"
#include "history_share.h"
#include "other_cpu.h"
#include "tc_nat.h"
#include "tcp/session/proxy_protocol.h"
#include "tcp_peer.h"

#define HISTORIES    4000u
#define STEPS        70u
#define CLIENT_PORTS 3u
#define PORTS        (PORT_MAX - PORT_MIN + 1)
#define SOURCES      (2 * PORTS) /* each port under our address, and under the client's */
#define GIVEN        12u         /* pairs that the programs have */
#define FLYING_MAX   48u
#define FIRST_PORT   40000u
#define FIRST_TAG    30000u
#define TAG_STEP     128u /* more than a PROXY header takes from the window of a SYN-ACK */

enum law {
	LAW_BLIND,
	LAW_HANDSHAKE,
	LAW_STRANGER,
	LAW_RECORDS,
	LAW_BYTES,
	LAW_BLAME,
	LAW_COUNTS,
	LAW_ENTRIES,
	LAW_SOURCE,
	LAW_HEADER,
	LAW_REPEAT,
	LAW_CLIENT,
	LAW_SHARE,
	LAW_MAX_
};

static const char *const laws[LAW_MAX_] = {
	[LAW_BLIND] = "a packet with wrong numbers changes no count",
	[LAW_HANDSHAKE] = "the acknowledgement of the last SYN-ACK gets through",
	[LAW_STRANGER] = "payload reaches only the peer of its own connection",
	[LAW_RECORDS] = "each completed handshake gives one record, and no other does",
	[LAW_BYTES] = "a connection that both have closed is recorded with all its bytes",
	[LAW_BLAME] = "a backend is charged only with its own failures",
	[LAW_COUNTS] = "the counts of a backend come back",
	[LAW_ENTRIES] = "ports and pairs come back, each once",
	[LAW_SOURCE] = "a backend sees the client's address if it has `source: client`, else ours",
	[LAW_HEADER] = "a backend's stream is the PROXY header, and then the client's bytes",
	[LAW_REPEAT] = "after a pause, the client's ACK repeats a PROXY header that is missing",
	[LAW_CLIENT] = "the client's count is that of its connections, within its limit",
	[LAW_SHARE] = "a connection costs one token of the node's share, and none comes without",
};

/* How a backend treats a SYN. */
enum temper {
	WELL,
	FICKLE, /* each SYN gets another first number, as from SYN cookies and then the queue */
	REFUSES,
	SILENT,
	UNREACHABLE,
	TEMPER_MAX_
};

struct packet {
	struct segment s;
	enum { TO_PROGRAM, COPY, ICMP, TO_PEER } kind; /* ICMP: a router's message about <s> */
};

/* What the network has seen of a client's connection. */
struct connection {
	uint32_t port;     /* index of <clients> */
	bool completed;    /* the program has forwarded the client's acknowledgement */
	bool fin[2];       /* by leg: the FIN has reached its receiver */
	uint32_t bytes[2]; /* by leg: payload that has */
	uint32_t first;    /* the sequence number behind the SYN */
	uint32_t awaited;  /* acknowledges the last SYN-ACK; 0: none, or a reset came since */
	uint32_t sent;     /* payload that the client has sent */
	bool began;        /* a backend has got its SYN */
	uint8_t header;    /* the version of its PROXY header */
};

/* What a backend must get behind a SYN of the programs. */
struct stream {
	uint32_t first; /* the sequence number behind the SYN */
	uint32_t header_len;
	uint8_t header[LB_PROXY_TEXT_MAX];
};

static struct history {
	uint64_t seed, random;
	bool ipv6;
	bool limited; /* the rule has `client_connection_limit`, at least at first */
	uint32_t loss, forgery, races; /* in percent */
	bool sources_change;           /* reloads switch `source: client` on and off */
	bool headers_change;           /* reloads change `proxy_protocol` */
	bool shares;                   /* a cluster shares the limits, at least at first */
	bool rescues;                  /* the daemon answers LB_NAT_NOTICE_HELD */
	uint32_t next_isn;
	uint64_t passed_ns;
	struct peer clients[CLIENT_PORTS], servers[BACKENDS][SOURCES];
	uint16_t opened_by[BACKENDS][SOURCES]; /* tag of the last SYN that the program sent there */
	struct stream streams[BACKENDS][SOURCES];
	enum temper tempers[BACKENDS];
	uint32_t failures[BACKENDS][LB_NAT_FAILURE_MAX_]; /* that it has really had */
	struct connection connections[STEPS];
	uint32_t connection_count;
	struct packet flying[FLYING_MAX];
	uint32_t flying_count;
	struct {
		uint32_t records;
		uint64_t bytes[2];
	} logged[CLIENT_PORTS];
	uint32_t taken[CLIENT_PORTS]; /* flows that the daemon has taken over */
	uint32_t accepted;            /* connections that the client has in the daemon */
	uint32_t most;                /* its highest limit so far; 0: it was without one */
	uint32_t broken;              /* bits of enum law */
} h;

static bool trace;
static struct {
	uint64_t broken[LAW_MAX_], completed, closed, headers, repeated, rescued;
} total;

static uint32_t below(uint32_t n)
{
	return (uint32_t)(lb_random_next(&h.random) >> 33) % n;
}

static bool chance(uint32_t percent)
{
	return below(100) < percent;
}

static void require(enum law law, bool holds)
{
	if (holds || h.broken & 1u << law)
		return;
	h.broken |= 1u << law;
	if (total.broken[law]++ < 3)
		print_message("LB_SEED=%" PRIu64 " breaks: %s\n", h.seed, laws[law]);
}

static void show(const char *what, const struct segment *s)
{
	if (trace)
		print_message("%-8s %u:%u > %u:%u tag %u flags %#x seq %u ack %u payload %zu\n",
			      what, s->from.addr[15], s->from.port, s->to.addr[15], s->to.port,
			      s->window, s->flags, s->seq, s->ack, s->payload);
}

/* --- the network ------------------------------------------------------------------------------ */

static void fly(const struct segment *s, int kind)
{
	if (h.flying_count < FLYING_MAX)
		h.flying[h.flying_count++] = (struct packet){*s, kind};
}

/* Takes a packet off the network: mostly the oldest. It may stay there, to come once more. */
static struct packet take_packet(void)
{
	uint32_t at = chance(h.loss * 2) ? below(h.flying_count) : 0;
	struct packet p = h.flying[at];

	memmove(&h.flying[at], &h.flying[at + 1], (--h.flying_count - at) * sizeof(p));
	if (p.kind != COPY && chance(h.loss))
		fly(&p.s, p.kind);
	return p;
}

static bool is_client(const struct end *e)
{
	return e->port >= FIRST_PORT;
}

static uint32_t backend_at(const struct end *e)
{
	return e->addr[15] - backend(h.ipv6, 0).addr[15];
}

static bool has_clients_address(const struct end *e)
{
	return !memcmp(e->addr, client(h.ipv6, 0).addr, sizeof(e->addr));
}

/* Which of a backend's connections comes from <e>. */
static uint32_t source_index(const struct end *e)
{
	return e->port - PORT_MIN + (has_clients_address(e) ? PORTS : 0);
}

static struct connection *connection_of(const struct segment *s)
{
	uint32_t index = (s->window - FIRST_TAG + TAG_STEP - 1) / TAG_STEP;

	return index < h.connection_count ? &h.connections[index] : NULL;
}

static void peer_output(const struct segment *s)
{
	struct connection *c = connection_of(s);

	if (c && s->payload && is_client(&s->from))
		c->sent = s->seq + (uint32_t)s->payload - c->first;
	fly(s, TO_PROGRAM);
}

/* First numbers are far apart, so that no segment of one connection fits another by chance. */
static uint32_t new_isn(void)
{
	return h.next_isn += 0x1000000 + below(1000);
}

/* --- the peers -------------------------------------------------------------------------------- */

static void server_on_syn(struct peer *p, const struct segment *s)
{
	uint32_t b = backend_at(&s->to);

	if (h.tempers[b] == REFUSES) {
		h.failures[b][LB_NAT_REFUSED]++;
		peer_reject(s);
	} else if (h.tempers[b] == UNREACHABLE) {
		h.failures[b][LB_NAT_UNREACHABLE]++;
		fly(s, ICMP);
	} else if (h.tempers[b] != SILENT) {
		*p = (struct peer){PEER_SYN_RECEIVED, h.ipv6,    s->to, s->from,
				   s->window,         new_isn(), s->seq};
		peer_repeat(p);
	}
}

/* A closed connection stays in TIME_WAIT for a while: it answers a SYN with an ACK. */
static bool server_takes_syn(const struct peer *p, enum temper temper)
{
	return p->state == PEER_CLOSED || (p->state == PEER_SYN_RECEIVED && temper == FICKLE) ||
	       (p->got_fin && p->acked > p->sent && chance(70));
}

static void arrive(const struct segment *s)
{
	bool to_client = is_client(&s->to);
	struct peer *p = to_client ? &h.clients[s->to.port - FIRST_PORT]
				   : &h.servers[backend_at(&s->to)][source_index(&s->from)];

	if (!to_client && s->flags == SYN && server_takes_syn(p, h.tempers[backend_at(&s->to)])) {
		server_on_syn(p, s);
		return;
	}
	peer_input(p, s);
	if (p->got_fin) {
		struct connection *c = &h.connections[(p->tag - FIRST_TAG) / TAG_STEP];

		c->fin[to_client] = true;
		c->bytes[to_client] = to_client ? p->got : c->sent;
	}
}

/* The client may have had a connection on that port, which it forgets without a packet. */
static void client_connect(uint32_t port)
{
	h.clients[port] = (struct peer){PEER_SYN_SENT,
					h.ipv6,
					client(h.ipv6, (uint16_t)(FIRST_PORT + port)),
					listener(h.ipv6),
					(uint16_t)(FIRST_TAG + h.connection_count * TAG_STEP),
					new_isn()};
	h.connections[h.connection_count++] =
		(struct connection){.port = port, .first = h.clients[port].iss + 1};
	peer_repeat(&h.clients[port]);
}

/* Mostly one at the kind of address that its backend gets now. */
static struct peer *some_server(void)
{
	uint32_t b = below(BACKENDS);
	bool transparent = lb_nat_lease(nat, b)->transparent ^ (h.sources_change && chance(20));

	return &h.servers[b][below(PORTS) + (transparent ? PORTS : 0)];
}

/* Returns a peer that has a connection, if a few draws find one. */
static struct peer *some_peer(void)
{
	struct peer *p = NULL;

	for (int i = 0; i < 8 && (!p || p->state == PEER_CLOSED); i++)
		p = chance(25) ? &h.clients[below(CLIENT_PORTS)] : some_server();
	return p;
}

static void peer_acts(void)
{
	uint32_t what = below(20), port = below(CLIENT_PORTS);
	struct peer *p = some_peer();

	if (what < 4 && (h.clients[port].state == PEER_CLOSED || chance(40)))
		client_connect(port);
	else if (what < 6)
		peer_abort(p);
	else if (what == 6 && p->state == PEER_OPEN)
		peer_say(p, ACK); /* it answers a probe of the daemon */
	else if (what < 10 || p->state != PEER_OPEN)
		peer_repeat(p);
	else
		peer_write(p, 1 + below(40), p->got_fin || chance(60));
}

/* --- the programs ----------------------------------------------------------------------------- */

static void on_record(void *arg, const struct lb_nat_record *r)
{
	uint32_t port = ntohs(r->client_port) - FIRST_PORT;

	if (r->end == LB_NAT_END_OPENING || r->end == LB_NAT_END_FAILED ||
	    r->end == LB_NAT_END_CLIENT_LIMIT || r->end == LB_NAT_END_RATE_LIMITED)
		return;
	require(LAW_RECORDS, port < CLIENT_PORTS);
	h.logged[port % CLIENT_PORTS].records++;
	for (int leg = 0; leg < 2; leg++)
		h.logged[port % CLIENT_PORTS].bytes[leg] += r->bytes[leg];
}

/* A run of a program. It is prepared first, so that two of them can begin at the same moment. */
struct run {
	struct packet packet;
	bool sweeps; /* there is no packet */
	struct frame_bytes in, out;
	int code;
};

static void run_prepare(struct run *r, const struct packet *p)
{
	r->sweeps = !p;
	if (!p)
		return;
	r->packet = *p;
	r->in = p->kind == ICMP ? unreachable(&p->s) : build(&p->s);
	/* How long this machine takes must not matter. */
	lb_nat_config(nat)->asked_ms = 0;
	for (uint32_t i = 0; i < BACKENDS; i++)
		lb_nat_lease(nat, i)->question_ms = 0;
}

static void run_now(void *arg)
{
	struct run *r = arg;

	if (r->sweeps)
		lb_nat_sweep(nat, 0, GIVEN);
	else
		r->code = run_frame(r->packet.kind == COPY ? as_copy : table->load.prog_fd, &r->in,
				    &r->out, 0);
}

/* Judges a segment that the program sends to a peer. */
static void judge_output(const struct segment *s)
{
	struct connection *c = connection_of(s);
	bool own;

	if (is_client(&s->to))
		own = c && c->port == s->to.port - FIRST_PORT;
	else
		own = c && h.opened_by[backend_at(&s->to)][source_index(&s->from)] == s->window;
	require(LAW_STRANGER, own || !s->payload);
	if (own && !is_client(&s->to) && (s->flags & (SYN | RST | ACK)) == ACK)
		c->completed = true;
	if (own && s->flags == (SYN | ACK) && !c->completed)
		c->awaited = s->seq + 1;
}

/* Judges the addresses of a flow whose SYN <s> goes to a backend. A repetition keeps its own. */
static void judge_source(const struct segment *s)
{
	uint32_t b = backend_at(&s->to);

	if (h.opened_by[b][source_index(&s->from)] != s->window)
		require(LAW_SOURCE,
			has_clients_address(&s->from) == lb_nat_lease(nat, b)->transparent);
	for (uint32_t pair = 0; pair < GIVEN; pair++) {
		const struct lb_graft *g = lb_graft_table_entry(table, pair);

		if (g->stage != LB_GRAFT_FREE)
			require(LAW_SOURCE,
				!(g->leg[1].flags & LB_GRAFT_TRANSPARENT) ==
					!!memcmp(g->leg[0].saddr, g->leg[1].daddr, sizeof(lb_ip)));
	}
}

/* Whether the program has answered a client's acknowledgement with a reset. */
static bool is_refusal(const struct run *r)
{
	return r->code == TC_ACT_REDIRECT && is_client(&r->packet.s.from) &&
	       !(r->packet.s.flags & RST) && read_frame(&r->out).flags & RST;
}

/* A flow has the version of its rule, or the one that it has had before a reload. */
static void note_version(struct connection *c)
{
	for (uint32_t pair = 0; pair < GIVEN; pair++) {
		const struct lb_graft *g = lb_graft_table_entry(table, pair);
		uint8_t version = (g->leg[1].flags & LB_GRAFT_HEADER_ANY) / LB_GRAFT_HEADER_V1;

		if (g->stage == LB_GRAFT_FREE || lb_graft_has_ended(g) ||
		    lb_nat_side(nat, pair)->isn + 1 != c->first)
			continue;
		require(LAW_HEADER, version == lb_nat_rule(nat, RULE)->header ||
					    (c->began && version == c->header));
		c->began = true;
		c->header = version;
	}
}

/* The SYN <s> goes to a backend, which must get the header that the daemon would write. */
static void expect_header(const struct segment *s)
{
	struct stream *stream = &h.streams[backend_at(&s->to)][source_index(&s->from)];
	struct connection *c = connection_of(s);
	const struct peer *p = &h.clients[c->port];
	const struct lb_proxy_header of = {addr_of(h.ipv6, &p->own), addr_of(h.ipv6, &p->other)};
	uint8_t text[LB_PROXY_PROTOCOL_OUT_MAX] = {0};

	note_version(c);
	*stream = (struct stream){.first = s->seq + 1};
	if (c->header)
		stream->header_len = (uint32_t)lb_proxy_protocol_write(c->header, &of, text);
	memcpy(stream->header, text, stream->header_len);
}

/* Judges the position and the bytes of <out> in a backend's stream. True: it is of the header. */
static bool judge_stream(const struct run *r, const struct segment *out)
{
	const struct stream *stream = &h.streams[backend_at(&out->to)][source_index(&out->from)];
	const struct segment *in = &r->packet.s;
	uint32_t at = out->seq - stream->first;

	if (!out->payload && !(out->flags & FIN))
		return false;
	if (h.opened_by[backend_at(&out->to)][source_index(&out->from)] != out->window)
		return false;
	if (at >= stream->header_len) {
		require(LAW_HEADER,
			at - stream->header_len == in->seq - connection_of(out)->first &&
				out->payload == in->payload);
		return false;
	}
	require(LAW_HEADER, at + out->payload == stream->header_len && !(out->flags & FIN) &&
				    !memcmp(r->out.b + r->out.n - out->payload, stream->header + at,
					    out->payload));
	total.headers++;
	return true;
}

/* A backend's <s> goes to the client, which must not see that a header takes sequence numbers. */
static void judge_ack(const struct segment *s)
{
	const struct connection *c = connection_of(s);

	if (c && c->completed && c->port == s->to.port - FIRST_PORT && s->payload)
		require(LAW_HEADER, s->ack - c->first <= c->sent + 1);
}

/* Judges a run that had the programs to itself. Handshakes may expire after some seconds. */
static void judge_input(const struct run *r)
{
	const struct segment *s = &r->packet.s;
	const struct connection *c = connection_of(s);
	uint32_t limit = lb_nat_conns_rule(nat, RULE)->limit;

	if (is_refusal(r) && !share_is_used_up())
		require(LAW_HANDSHAKE,
			limit && SUM(flows) - SUM(half) + h.accepted >= share_of(limit));
	if (c && c->awaited && !c->completed && is_client(&s->from) && s->flags == ACK &&
	    s->ack == c->awaited && s->seq == c->first && h.passed_ns < 5 * SECOND)
		require(LAW_HANDSHAKE, r->code == TC_ACT_REDIRECT);
}

/* A reset may have ended any handshake. When two CPUs meet, either may have been the last. */
static void forget_awaited(void)
{
	for (uint32_t i = 0; i < h.connection_count; i++)
		h.connections[i].awaited = 0;
}

/* A client whose SYN the listener answers is the daemon's, and leaves this history. */
static void give_to_host(const struct segment *syn, bool has_copy)
{
	struct peer *p = &h.clients[syn->from.port - FIRST_PORT];

	if (!is_answered(syn)) {
		if (has_copy)
			fly(syn, COPY);
	} else if (p->state == PEER_SYN_SENT && p->iss == syn->seq) {
		p->state = PEER_CLOSED;
	}
}

/* Lets the packet of a run go on, if it is a SYN or else if it is none. */
static void run_finish(const struct run *r, bool syns)
{
	const struct segment *in = &r->packet.s;
	struct segment out;

	if (r->sweeps)
		return;
	if (syns)
		show(r->packet.kind == COPY ? "copy" : r->packet.kind == ICMP ? "icmp" : "in", in);
	if (syns && r->code == TC_ACT_UNSPEC && in->flags == SYN && is_client(&in->from))
		give_to_host(in, r->packet.kind != COPY);
	if (r->code != TC_ACT_REDIRECT)
		return;
	out = read_frame(&r->out);
	if (syns != (out.flags == SYN))
		return;
	if (is_client(&out.from)) {
		give_to_host(&out, false);
		return;
	}
	show("  out", &out);
	if (out.flags == SYN) {
		judge_source(&out);
		expect_header(&out);
		h.opened_by[backend_at(&out.to)][source_index(&out.from)] = out.window;
	}
	if (is_client(&out.to) && !is_client(&in->from))
		judge_ack(&out);
	/* The program's copy of a packet that has become the header. */
	if (!is_client(&out.to) && judge_stream(r, &out) && is_client(&in->from) &&
	    (in->payload || in->flags & FIN))
		fly(in, TO_PROGRAM);
	judge_output(&out);
	fly(&out, TO_PEER);
}

static void grow_older(uint64_t ns)
{
	if (trace)
		print_message("%" PRIu64 " ms pass\n", ns / 1000000);
	h.passed_ns += ns;
	age(ns);
}

/* Two CPUs: the other one has the next packet for the program, or sweeps. */
static void race(struct run *one)
{
	static struct run other;
	struct packet p = {.kind = TO_PEER};

	while (h.flying_count && (p = take_packet()).kind == TO_PEER)
		arrive(&p.s);
	run_prepare(&other, p.kind == TO_PEER ? NULL : &p);
	if (other.sweeps && chance(50))
		grow_older(chance(50) ? SECOND : 11 * SECOND);
	other_cpu_race(&(struct cpu_job){run_now, one, below(1500)},
		       &(struct cpu_job){run_now, &other, below(1500)});
	/* A SYN may have taken the port that the other packet has just used. */
	run_finish(one, false);
	run_finish(&other, false);
	run_finish(one, true);
	run_finish(&other, true);
	forget_awaited();
}

static void deliver(void)
{
	static struct run r;
	struct packet p = take_packet();

	if (chance(h.loss))
		return;
	if (p.kind == TO_PEER) {
		arrive(&p.s);
		return;
	}
	run_prepare(&r, &p);
	if (chance(h.races)) {
		race(&r);
		return;
	}
	run_now(&r);
	judge_input(&r);
	if (p.s.flags & RST || is_refusal(&r))
		forget_awaited();
	run_finish(&r, false);
	run_finish(&r, true);
}

/* Somebody who knows the addresses of a connection sends a packet, but cannot see its numbers. */
static void forge(void)
{
	static const uint8_t flags[] = {ACK, RST, RST | ACK, FIN | ACK, SYN | ACK, PSH | ACK};
	const struct peer *p = some_peer();
	uint32_t flows = SUM(flows), half = SUM(half);
	struct segment s;

	if (p->state == PEER_CLOSED)
		return;
	s = peer_segment(p, flags[below(sizeof(flags))]);
	s.ack += 0x400000 + below(1000);
	/* The sender of a SYN knows its own number. */
	if (s.flags != ACK || p->state != PEER_SYN_SENT)
		s.seq += 0x400000 + below(1000);
	show("forged", &s);
	/* An ACK from a backend's address may cost the flow its port, as that of an old connection
	 * does. So only the program's own packets go on. */
	if (is_client(&s.from) || s.flags & RST) {
		run_segment(&s);
		require(LAW_BLIND, flows == SUM(flows) && half == SUM(half));
	} else {
		s.window = 0;
		fly(&s, TO_PROGRAM);
	}
}

/* A reload, or a health check: backends come and go, and change their minds. */
static void change_rule(void)
{
	uint32_t b = below(BACKENDS);

	h.tempers[b] = chance(40) ? WELL : below(TEMPER_MAX_);
	lb_nat_backend(nat, b)->out = chance(20);
	lb_nat_lease(nat, b)->transparent = h.sources_change && chance(60);
	lb_nat_backend(nat, b)->limit = chance(20) ? 1 + below(16) : 0;
	lb_nat_rule(nat, RULE)->method = (uint8_t)below(LB_NAT_BY_ORDER + 1);
	lb_nat_rule(nat, RULE)->header = h.headers_change ? (uint8_t)below(3) : 0;
	lb_nat_rule(nat, RULE)->tries = (uint8_t)(1 + below(4));
}

/* --- the client's limit ----------------------------------------------------------------------- */

static int ask_about_client(struct lb_nat_conns_ask ask)
{
	struct end from = client(h.ipv6, 0);
	struct lb_addr addr = addr_of(h.ipv6, &from);
	lb_mapped_ip words;

	lb_addr_to_bytes(&addr, (uint8_t *)words);
	lb_nat_conns_key_of(RULE, words, &ask.key);
	return lb_nat_conns_ask(nat, &ask);
}

/* A reload changes or removes the limit, or the client's connections in the daemon come and go. */
static void change_client(void)
{
	__u32 *limit = &lb_nat_conns_rule(nat, RULE)->limit;

	if (chance(30)) {
		*limit = below(CLIENT_PORTS + 2);
		h.most = *limit && h.most ? MAX(*limit, h.most) : 0;
	} else if (h.accepted && chance(60)) {
		ask_about_client((struct lb_nat_conns_ask){LB_NAT_CONNS_REMOVE, .count = 1});
		h.accepted--;
	} else {
		h.accepted += ask_about_client((struct lb_nat_conns_ask){
				      LB_NAT_CONNS_ADD, .count = 1, .max = *limit}) > 0;
	}
}

/* Flows that began without a limit may be missing. */
static void check_client(void)
{
	uint32_t open = (uint32_t)ask_about_client((struct lb_nat_conns_ask){LB_NAT_CONNS_READ});
	uint32_t real = SUM(flows) - SUM(half) + h.accepted;

	require(LAW_CLIENT, h.most ? open == real : open <= real);
	require(LAW_CLIENT, !h.most || open <= h.most);
}

/* --- limits of a cluster ---------------------------------------------------------------------- */

/* The daemon spends the node's share too, and trades it with other nodes. */
static void change_share(void)
{
	uint32_t what = below(10);

	if (what < 4)
		share_mint(below(SHARE_KEYS), 1 + below(3));
	else if (what < 5)
		share_lend(below(SHARE_KEYS));
	else if (what < 7)
		require(LAW_SHARE, share_take());
	else if (what < 9)
		share_set_loan(chance(30));
	else
		share_switch();
}

static void check_share(void)
{
	uint32_t completed = 0;

	for (uint32_t i = 0; i < h.connection_count; i++)
		completed += h.connections[i].completed;
	require(LAW_SHARE, share_is_kept(completed));
}

/* --- steps ------------------------------------------------------------------------------------ */

/*
 * Does what the daemon does with a flow that is still established: it takes the flow over, ends it
 * when it is idle, and logs it.
 */
static void daemon_takes(uint32_t pair)
{
	struct lb_graft *g = lb_graft_table_entry(table, pair);
	struct lb_nat_side *side = lb_nat_side(nat, pair);

	if (g->stage != LB_GRAFT_FULL ||
	    (side->live & ~(uint32_t)LB_NAT_HELD) != (LB_NAT_SLOT | LB_NAT_RECORD))
		return;
	side->live = 0;
	h.accepted += ask_about_client(
			      (struct lb_nat_conns_ask){LB_NAT_CONNS_INHERIT, .entry = pair}) > 0;
	ask_about_client((struct lb_nat_conns_ask){LB_NAT_CONNS_PAY, .entry = pair});
	lb_nat_backend(nat, side->backend)->flows--;
	g->leg[0].flags |= LB_GRAFT_RST;
	h.taken[ntohs(g->leg[1].dport) - FIRST_PORT]++;
}

/* The daemon gives the client of a withheld reset to a session, so it leaves this history. */
static void daemon_rescues(uint32_t pair)
{
	struct lb_graft *g = lb_graft_table_entry(table, pair);
	struct peer *p;

	if (!(lb_nat_side(nat, pair)->live & LB_NAT_HELD) || !lb_nat_is_unanswered(g))
		return;
	g->leg[1].flags |= LB_GRAFT_UNHOOKED;
	for (unsigned int i = 0; i < 2; i++) {
		const struct lb_graft_leg *out = &g->leg[i ^ 1];
		struct lb_tuple tuple = {.ipv6 = h.ipv6, .sport = out->dport, .dport = out->sport};

		memcpy(tuple.saddr, out->daddr, sizeof(tuple.saddr));
		memcpy(tuple.daddr, out->saddr, sizeof(tuple.daddr));
		lb_graft_table_remove(table, &tuple, pair * 2 + i);
	}
	daemon_takes(pair);
	p = &h.clients[ntohs(g->leg[1].dport) - FIRST_PORT];
	if (p->iss == lb_nat_side(nat, pair)->isn)
		p->state = PEER_CLOSED;
	total.rescued++;
}

static void pass_time(uint64_t ns)
{
	grow_older(ns);
	lb_nat_sweep(nat, 0, GIVEN);
}

static void step(void)
{
	static const uint64_t times[] = {SECOND / 3, SECOND, SECOND, SECOND, 11 * SECOND};

	if (chance(h.forgery))
		forge();
	else if (chance(3))
		pass_time(times[below(sizeof(times) / sizeof(*times))]);
	else if (chance(2))
		change_rule();
	else if (h.limited && chance(5))
		change_client();
	else if (h.shares && chance(12))
		change_share();
	else if (!h.flying_count || chance(25))
		peer_acts();
	/* Most packets are quicker than the peers and the clock. */
	for (uint32_t n = below(3); n && h.flying_count; n--)
		deliver();
	for (uint32_t pair = 0; h.rescues && pair < GIVEN; pair++)
		daemon_rescues(pair);
	if (h.limited)
		check_client();
	if (h.shares)
		check_share();
}

/* --- the books -------------------------------------------------------------------------------- */

/* Does what the daemon does with a flow whose header is missing: it prompts the client. */
static void check_repetition(uint32_t pair)
{
	const struct lb_graft *g = lb_graft_table_entry(table, pair);
	static struct run r;
	const struct peer *p;
	struct segment out;

	if (g->stage != LB_GRAFT_FULL || lb_graft_has_ended(g) ||
	    !(g->leg[1].flags & LB_GRAFT_HEADER_PENDING))
		return;
	p = &h.clients[ntohs(g->leg[1].dport) - FIRST_PORT];
	if (p->state != PEER_OPEN || p->iss != lb_nat_side(nat, pair)->isn ||
	    peer_expects(p) != g->leg[0].ack_max)
		return;
	run_prepare(&r, &(struct packet){peer_segment(p, ACK), TO_PROGRAM});
	run_now(&r);
	require(LAW_REPEAT, r.code == TC_ACT_REDIRECT);
	if (r.code != TC_ACT_REDIRECT)
		return;
	out = read_frame(&r.out);
	require(LAW_REPEAT, judge_stream(&r, &out));
	total.repeated++;
}

static void check_records(uint32_t port)
{
	uint32_t completed = 0, closed = 0;
	uint64_t bytes[2] = {}, sent = 0;

	for (uint32_t i = 0; i < h.connection_count; i++) {
		const struct connection *c = &h.connections[i];

		completed += c->port == port && c->completed;
		sent += c->port == port ? c->sent : 0;
		if (c->port != port || !c->fin[0] || !c->fin[1])
			continue;
		closed++;
		bytes[0] += c->bytes[0];
		bytes[1] += c->bytes[1];
	}
	require(LAW_RECORDS, h.logged[port].records + h.taken[port] == completed);
	require(LAW_BYTES, h.logged[port].records >= closed &&
				   h.logged[port].bytes[0] >= bytes[0] &&
				   h.logged[port].bytes[1] >= bytes[1]);
	require(LAW_HEADER, h.logged[port].bytes[0] <= sent);
	total.completed += completed;
	total.closed += closed;
}

static void check_backend(uint32_t i)
{
	const struct lb_nat_backend *b = lb_nat_backend(nat, i);

	require(LAW_COUNTS, !b->flows && !b->half);
	for (uint32_t how = 0; how < LB_NAT_FAILURE_MAX_; how++)
		require(LAW_BLAME, b->failed[how] <= h.failures[i][how]);
}

/* Empties the queue of free pairs. */
static void check_entries(void)
{
	const struct bpf_map *keys =
		h.ipv6 ? nat->skel->maps.lb_graft_v6 : nat->skel->maps.lb_graft_v4;
	uint32_t pair, seen = 0;
	char key[64];

	while (!bpf_map_lookup_and_delete_elem(nat->free_fd, NULL, &pair)) {
		require(LAW_ENTRIES, pair < GIVEN && !(seen >> pair & 1));
		seen |= 1u << pair % GIVEN;
	}
	require(LAW_ENTRIES, seen == (1u << GIVEN) - 1 && pairs_free() == PAIRS);
	require(LAW_ENTRIES, bpf_map_get_next_key(bpf_map__fd(keys), NULL, key) == -ENOENT);
}

/* All peers fall silent for good. */
static void check_books(void)
{
	pass_time(3 * SECOND);
	for (uint32_t pair = 0; pair < GIVEN; pair++)
		check_repetition(pair);
	pass_time(300 * SECOND);
	for (uint32_t pair = 0; pair < GIVEN; pair++)
		daemon_takes(pair);
	pass_time(3 * SECOND);
	lb_nat_consume(nat, &(struct lb_nat_reader){.record = on_record});
	for (uint32_t port = 0; port < CLIENT_PORTS; port++)
		check_records(port);
	for (uint32_t i = 0; i < BACKENDS; i++)
		check_backend(i);
	check_entries();
	require(LAW_SHARE, !h.shares || share_is_settled());
	ask_about_client((struct lb_nat_conns_ask){LB_NAT_CONNS_REMOVE, .count = h.accepted});
	require(LAW_CLIENT,
		bpf_map_get_next_key(nat->conns_fd, NULL, &(struct lb_nat_conns_key){}) == -ENOENT);
}

/* --- histories -------------------------------------------------------------------------------- */

static void tables_clear(bool ipv6)
{
	nat_begin_test(ipv6);
	lb_nat_conns_drop_tables(nat);
	assert_int_equal(lb_nat_conns_open_tables(nat), 0);
	while (!bpf_map_lookup_and_delete_elem(nat->free_fd, NULL, &(uint32_t){0}))
		;
}

static void history_begin(uint64_t seed)
{
	bool ipv6 = seed >> 8 & 1;

	if (h.shares)
		share_end();
	if (!h.random || h.broken || ipv6 != h.ipv6)
		tables_clear(ipv6);
	h = (struct history){
		.seed = seed, .random = lb_hash(&seed, sizeof(seed)) | 1, .ipv6 = ipv6};
	h.rescues = seed & 1;
	h.loss = below(4) * 6;
	h.forgery = below(2) * 8;
	h.races = chance(25) ? 15 : 0;
	h.sources_change = chance(50);
	h.headers_change = chance(50);
	h.next_isn = below(UINT32_MAX) * 2;
	h.shares = chance(30);
	if (h.shares)
		share_begin(ipv6, 1 + below(3));
	h.limited = chance(40);
	h.most = h.limited ? 1 + below(CLIENT_PORTS) : 0;
	*lb_nat_conns_rule(nat, RULE) =
		(struct lb_nat_conns_rule){h.most, lb_nat_rule(nat, RULE)->name_hash};
	for (uint32_t pair = 0; pair < GIVEN; pair++)
		assert_int_equal(lb_nat_give(nat, pair), 0);
	for (uint32_t i = 0; i < BACKENDS; i++) {
		struct lb_nat_backend *b = lb_nat_backend(nat, i);

		b->out = b->limit = b->cursor = 0;
		memset(b->failed, 0, sizeof(b->failed));
		/* A lease that does not end. */
		*lb_nat_lease(nat, i) = (struct lb_nat_lease){.granted_ns = INT64_MAX};
	}
	lb_nat_rule(nat, RULE)->turn = 0;
	lb_nat_rule(nat, RULE)->silent_ms = chance(30) ? 200 : 5000;
	for (uint32_t i = 0; i < BACKENDS; i++)
		change_rule();
}

static uint64_t number_from(const char *name, uint64_t otherwise)
{
	const char *text = getenv(name);

	return text ? strtoull(text, NULL, 10) : otherwise;
}

static cpu_set_t cpus;

static void the_laws_hold_in_every_history(void **state)
{
	uint64_t first = number_from("LB_SEED", 0), count = number_from("LB_HISTORIES", HISTORIES);
	uint64_t broken = 0;

	sandbox_required();
	trace = getenv("LB_TRACE");
	if (!other_cpu_start(cpus))
		print_message("one CPU: nothing happens at the same moment\n");
	for (uint64_t seed = first; seed < first + count; seed++) {
		history_begin(seed);
		client_connect(0);
		for (uint32_t i = 1; i < STEPS; i++)
			step();
		check_books();
		broken += !!h.broken;
	}
	print_message("%" PRIu64 " histories: %" PRIu64 " connections, %" PRIu64
		      " closed by both peers, %" PRIu64 " meetings of two CPUs\n",
		      count, total.completed, total.closed, other_cpu.meetings);
	print_message("%" PRIu64 " PROXY headers, %" PRIu64 " of them after a pause\n",
		      total.headers, total.repeated);
	print_message("%" PRIu64 " clients rescued\n", total.rescued);
	for (int law = 0; law < LAW_MAX_; law++)
		if (total.broken[law])
			print_message("%" PRIu64 " break: %s\n", total.broken[law], laws[law]);
	assert_int_equal(broken, 0);
	/* Laws about connections hold easily where there is none. */
	assert_true(total.completed >= count / 2 && total.closed >= count / 20);
	assert_true(total.headers >= count / 4 && total.repeated >= count / 100);
	assert_true(total.rescued >= count / 1000);
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(the_laws_hold_in_every_history)};

	/* nat_setup() keeps this thread on one of them. */
	if (sched_getaffinity(0, sizeof(cpus), &cpus))
		return 1;
	return cmocka_run_group_tests(tests, nat_setup, nat_teardown);
}
