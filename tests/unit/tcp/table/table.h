/* SPDX-License-Identifier: MIT */
/*
 * Fixture for tests of the flow table: a table in memory instead of the kernel's, an event loop
 * whose clock and timers the tests control, and sockets that record resets. Include after cmocka.h.
 */
#ifndef LB_UNIT_SESSION_FLOW_TABLE_H
#define LB_UNIT_SESSION_FLOW_TABLE_H

#include <errno.h>
#include <string.h>

#include <lb/graft.h>

#include "backend/balance/queue.h"
#include "backend/source/ports.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/hash.h"
#include "flow/visit.h"
#include "host/conntrack.h"
#include "host/host.h"
#include "host/watch.h"
#include "kernel/nat/conns.h"
#include "kernel/nat/nat.h"
#include "tcp/table/entries.h"
#include "tcp/table/repair.h"
#include "tcp/table/table.h"

#define PAIRS      2048u
#define PORT_MIN   20000
#define PORT_MAX   (PORT_MIN + PAIRS)
#define SECOND     1000000000ull
#define RESETS_MAX 32
#define BRIDGE     77 /* ifindex */

struct fixture {
	struct lb_account account;
	struct lb_flow_source *source;
	struct lb_counters counters[1];
	struct lb_rule_config config;
	struct lb_backend_config backend_config;
	struct lb_backend backend, *set[1];
	struct lb_pool pool;
	struct lb_rule rule;
	struct lb_port_pool *port_pool;
	struct lb_ports *ports;
	struct lb_grafts *grafts;
	struct lb_flow_table *flows;
	struct lb_graft table[PAIRS];
	bool hooked[PAIRS * 2];
	uint32_t events[PAIRS * 2];
	unsigned int events_count;
	struct {
		struct lb_addr to;
		uint32_t seq;
	} resets[RESETS_MAX];
	unsigned int resets_count;
	/*
	 * Sockets that take the place of a grafted flow, by leg. <parted>: how many of them were
	 * closed in good order.
	 */
	struct {
		uint32_t seq, ack;
	} returned[2];
	unsigned int returned_count, parted, vanished;
	bool moves; /* pair 0's client sends a byte while its flow returns to sockets */
	/* By leg: number of probes sent, and whether the peer of pair 0 answers. */
	unsigned int probes[2];
	bool answers[2];
	int probe_err;
	bool bare;                             /* the last probe had no payload */
	unsigned int takes[LB_RETURN_CAUSES_]; /* flows that were to get a session, by cause */
	bool has_sessions;                     /* they are offered, though none gets one */
	int find_err;                          /* result of each lookup in the table */
	uint32_t found;                        /* and its value */
	bool has_keys;                         /* a lookup finds the hooked entries instead */
	bool doubted;                          /* the BPF program may have missed packets */
	bool at_xdp;                           /* XDP forwards flows */
	char line[LB_FLOW_LINE_MAX];
	unsigned int lines;
	/* The event loop. */
	uint64_t now_ns;
	struct lb_timer *timers[32];
	struct lb_task *again; /* the last that was queued */
	struct lb_loop_post posts[16];
	unsigned int posts_count;
	struct lb_watch *ring;
	struct lb_host_subscriber *changes;
	/*
	 * Answer of the kernel to each route lookup, the number of lookups, and the addresses that
	 * a route change concerns.
	 */
	int route_err;
	struct lb_route route;
	unsigned int asks;
	struct lb_scope scope;
	/* Whether conntrack is in use, and the calls that changed its entries. */
	bool conntrack_used, conntrack_crowded, conntrack_missing, conntrack_was_tracking;
	unsigned int held, forgotten, retired, claimed, restored;
	unsigned int batches; /* calls that have held, forgotten or retired several */
	bool returns; /* the client of pair 0 sends its next SYN while its entry is deleted */
	uint16_t taken_port; /* another connection has it */
	struct lb_tuple last_held, last_forgotten;
};

static struct fixture fx;

/* The tables of the path `nat`. Tests of that path clear them. */
static struct {
	struct lb_nat_backend backends[LB_NAT_BACKENDS_CHUNK];
	struct lb_nat_rule rules[LB_NAT_RULES_MAX];
	struct lb_nat_side sides[PAIRS];
	struct lb_nat_lease leases[LB_NAT_BACKENDS_CHUNK];
	struct lb_nat_config config;
	struct lb_nat_terms terms;
	struct lb_nat_record records[16];
	unsigned int records_count;
	struct lb_nat_notice notices[4];
	unsigned int notices_count;
	uint64_t taken; /* lb_nat_taken_key() of the last port that was listed as taken */
	struct lb_watch *ring;
	bool flooded; /* the ring never runs empty */
	unsigned int slices, lost, stale;
	bool adopted;
	unsigned int given, swept, reminded;
	/* The pair whose flow ends when its entry is next looked up, counted from 1. */
	unsigned int ends;
} nat;

/* --- fakes: loop ------------------------------------------------------------------------------ */

uint32_t lb_loop_load(const struct lb_loop *loop)
{
	return 0;
}

uint64_t lb_loop_now_ns(const struct lb_loop *loop)
{
	return fx.now_ns;
}

uint64_t lb_loop_now_ms(const struct lb_loop *loop)
{
	return fx.now_ns / 1000000;
}

void lb_timer_init(struct lb_timer *t, lb_timer_fn fn)
{
	assert_null(t->fn);
	*t = (struct lb_timer){.fn = fn};
}

void lb_timer_start(struct lb_loop *loop, struct lb_timer *t, uint64_t delay_ms)
{
	t->due_ms = fx.now_ns / 1000000 + delay_ms;
	t->armed = true;
	for (size_t i = 0; i < LB_ARRAY_SIZE(fx.timers); i++) {
		if (fx.timers[i] && fx.timers[i] != t)
			continue;
		fx.timers[i] = t;
		return;
	}
	fail();
}

void lb_timer_stop(struct lb_loop *loop, struct lb_timer *t)
{
	t->armed = false;
}

int lb_watch_add(struct lb_loop *loop, struct lb_watch *w, int fd, uint32_t events, lb_watch_fn fn)
{
	w->fn = fn;
	w->fd = fd;
	if (fd == 100)
		fx.ring = w;
	if (fd == 103)
		nat.ring = w;
	return 0;
}

int lb_watch_modify(struct lb_loop *loop, struct lb_watch *w, uint32_t events)
{
	return 0;
}

void lb_watch_remove(struct lb_loop *loop, struct lb_watch *w)
{
	w->fd = -1;
}

void lb_loop_again(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn)
{
	t->fn = fn;
	fx.again = t;
}

int lb_loop_post(struct lb_loop *loop, void (*fn)(void *arg), void *arg)
{
	assert_true(fx.posts_count < LB_ARRAY_SIZE(fx.posts));
	fx.posts[fx.posts_count++] = (struct lb_loop_post){.fn = fn, .arg = arg};
	return 0;
}

void lb_loop_soon(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn)
{
}

void lb_loop_again_cancel(struct lb_loop *loop, struct lb_task *t)
{
}

/* --- fakes: table, sockets -------------------------------------------------------------------- */

struct lb_map_element lb_graft_table_key_element(const struct lb_graft_table *t,
						 const struct lb_tuple *in)
{
	return (struct lb_map_element){};
}

struct lb_map_element lb_graft_table_entry_element(const struct lb_graft_table *t, uint32_t entry,
						   bool side)
{
	return (struct lb_map_element){};
}

uint32_t lb_graft_table_entries(const struct lb_graft_table *t)
{
	return PAIRS;
}

static bool has_other_users;

bool lb_graft_table_has_other_users(const struct lb_graft_table *t)
{
	return has_other_users;
}

uint32_t lb_graft_table_entries_made(const struct lb_graft_table *t)
{
	return PAIRS;
}

void lb_graft_table_fit_index(const struct lb_graft_table *t, uint32_t flows)
{
}

int lb_graft_table_grow(struct lb_graft_table *t)
{
	return -ENOSPC;
}

int lb_graft_table_take_back(struct lb_graft_table *t, uint32_t *ret)
{
	for (*ret = 0; *ret < PAIRS; ++*ret)
		if (fx.table[*ret].stage == LB_GRAFT_FREE &&
		    fx.table[*ret].owner == LB_GRAFT_BY_PROGRAM)
			return 0;
	return -ENOSPC;
}

struct lb_graft *lb_graft_table_entry(struct lb_graft_table *t, uint32_t pair)
{
	if (nat.ends == pair + 1 && lb_grafts_owner(fx.grafts, pair)->counted)
		nat.sides[pair].live = LB_NAT_RECORD;
	return &fx.table[pair];
}

struct lb_nat_side *lb_graft_table_sides(const struct lb_graft_table *t)
{
	return nat.sides;
}

int lb_graft_table_add(struct lb_graft_table *t, const struct lb_tuple *tuple, uint32_t index)
{
	fx.hooked[index] = true;
	return 0;
}

void lb_graft_table_remove(struct lb_graft_table *t, const struct lb_tuple *tuple, uint32_t index)
{
	fx.hooked[index] = false;
}

int lb_graft_table_find(struct lb_graft_table *t, const struct lb_tuple *tuple, uint32_t *index)
{
	for (*index = 0; fx.has_keys && *index < 2 * PAIRS; ++*index) {
		const struct lb_graft_leg *out = &fx.table[*index / 2].leg[!(*index & 1)];

		if (fx.hooked[*index] && out->dport == tuple->sport && out->sport == tuple->dport)
			return 0;
	}
	*index = fx.found;
	return fx.has_keys ? -ENOENT : fx.find_err;
}

int lb_graft_table_ring_fd(struct lb_graft_table *t)
{
	return 100;
}

bool lb_graft_table_consume(struct lb_graft_table *t,
			    void (*fn)(void *arg, const struct lb_graft_event *e), void *arg)
{
	for (unsigned int i = 0; i < fx.events_count; i++)
		fn(arg, &(struct lb_graft_event){.entry = fx.events[i]});
	fx.events_count = 0;
	return false;
}

int lb_graft_table_arrive(const struct lb_graft_table *t, uint32_t ifindex, const void *packet,
			  size_t size)
{
	return -EOPNOTSUPP;
}

bool lb_graft_table_was_overtaken(const struct lb_graft_table *t, const struct lb_graft *g)
{
	return false;
}

bool lb_graft_table_doubts(const struct lb_graft_table *t, const struct lb_graft *g)
{
	return fx.doubted;
}

uint64_t lb_graft_table_xdp_ms(const struct lb_graft_table *t)
{
	return fx.at_xdp ? fx.now_ns / 1000000 : 0;
}

struct lb_host *lb_graft_table_host(const struct lb_graft_table *t)
{
	static struct lb_host host;

	return &host;
}

bool lb_offloads_join(struct lb_offloads *o, uint32_t ifindex)
{
	return false;
}

int lb_host_subscribe(struct lb_host *h, struct lb_loop *loop, struct lb_host_subscriber *s)
{
	fx.changes = s;
	return 0;
}

void lb_host_unsubscribe(struct lb_host *h, struct lb_host_subscriber *s)
{
}

static inline void tell_of(unsigned int subjects)
{
	fx.changes->scope = fx.scope;
	fx.changes->fn(fx.changes, subjects);
}

int lb_graft_table_route(struct lb_graft_table *t, const struct lb_tuple *tuple,
			 struct lb_route *ret)
{
	fx.asks++;
	*ret = fx.route;
	return fx.route_err;
}

void lb_conntrack_open(void)
{
}

bool lb_conntrack_is_used(void)
{
	return fx.conntrack_used;
}

void lb_conntrack_note_tracking(bool tracked)
{
	fx.conntrack_was_tracking = tracked;
}

bool lb_conntrack_was_tracking(void)
{
	return fx.conntrack_was_tracking;
}

bool lb_conntrack_is_crowded(void)
{
	return fx.conntrack_crowded;
}

void lb_conntrack_hold(const struct lb_tuple *first, uint32_t seconds)
{
	fx.held++;
	fx.last_held = *first;
}

void lb_conntrack_hold_all(const struct lb_conntrack_hold *all, size_t count)
{
	assert_in_range(count, 1, LB_CONNTRACK_BATCH);
	for (size_t i = 0; i < count; i++) {
		lb_conntrack_hold(&all[i].first, all[i].seconds);
		/* The client's entry is the first of a flow. */
		fx.conntrack_missing &= i || !all[i].make;
	}
	fx.batches++;
}

void lb_conntrack_forget(const struct lb_tuple *tuple)
{
	fx.forgotten++;
	fx.last_forgotten = *tuple;
}

void lb_conntrack_close_all(const struct lb_tuple *tuples, size_t count)
{
	for (size_t i = 0; i < count; i++)
		lb_conntrack_forget(&tuples[i]);
	fx.batches++;
	if (fx.returns)
		fx.table[0].leg[LB_LEG_CLIENT].flags |= LB_GRAFT_GONE;
}

void lb_conntrack_restore(const struct lb_tuple *tuple)
{
	fx.restored++;
}

enum lb_conntrack_entry lb_conntrack_find(const struct lb_tuple *tuple)
{
	return LB_CONNTRACK_OPEN;
}

uint64_t lb_conntrack_missing(const struct lb_tuple *tuples, size_t count)
{
	return fx.conntrack_missing ? UINT64_MAX : 0;
}

uint64_t lb_conntrack_claim(const struct lb_tuple *tuples, size_t count)
{
	uint64_t taken = 0;

	assert_in_range(count, 0, LB_CONNTRACK_BATCH);
	fx.claimed += count;
	for (size_t i = 0; i < count; i++)
		taken |= (uint64_t)(ntohs(tuples[i].dport) == fx.taken_port) << i;
	return taken;
}

void lb_conntrack_retire(const struct lb_tuple *tuples, size_t count)
{
	assert_in_range(count, 1, LB_CONNTRACK_BATCH);
	fx.retired += count;
	fx.batches++;
}

void lb_conntrack_relax(const struct lb_tuple *tuple)
{
}

void lb_conntrack_expect(const struct lb_tuple *tuple, bool outgoing)
{
}

bool lb_conntrack_sees_bridge(uint32_t ifindex)
{
	return ifindex == BRIDGE;
}

int lb_graft_socket_info(int fd, struct tcp_info *info)
{
	return -EBADF;
}

int lb_graft_socket_windows(int fd, uint32_t *own, uint32_t *peers)
{
	return -EBADF;
}

bool lb_graft_socket_counts_marks(int fd)
{
	return false;
}

uint64_t lb_graft_socket_received(const struct tcp_info *info, bool eof)
{
	return 0;
}

int lb_graft_socket_position(int fd, uint64_t written, struct lb_graft_position *ret)
{
	return -EBADF;
}

int lb_graft_socket_probe(int fd)
{
	return -EBADF;
}

uint32_t lb_graft_socket_largest_window(int fd)
{
	return 0;
}

void lb_graft_socket_acknowledge(int fd)
{
}

void lb_graft_socket_reset_on_close(int fd, bool reset)
{
}

void lb_graft_socket_silence(int fd)
{
}

void lb_graft_socket_resume(int fd)
{
}

void lb_graft_socket_vanish(int fd)
{
	fx.vanished++;
}

int lb_graft_socket_return(const struct lb_graft_connection *c, uint32_t seq, uint32_t ack,
			   const uint32_t *tsval)
{
	unsigned int leg = ntohs(c->peer.in4.sin_port) == 80 ? LB_LEG_BACKEND : LB_LEG_CLIENT;

	fx.returned[leg].seq = seq;
	fx.returned[leg].ack = ack;
	fx.table[0].leg[LB_LEG_CLIENT].seq_end += fx.moves;
	return (int)(1000 + fx.returned_count++);
}

int lb_graft_socket_establish(const struct lb_graft_connection *c,
			      const struct lb_graft_handshake *h)
{
	return -EMFILE;
}

void lb_graft_socket_begin(int fd)
{
}

void lb_graft_socket_part(int fd)
{
	fx.parted++;
}

int lb_graft_socket_reset(const struct lb_graft_connection *c, uint32_t seq, uint32_t ack)
{
	assert_true(fx.resets_count < RESETS_MAX);
	fx.resets[fx.resets_count].to = c->peer;
	fx.resets[fx.resets_count++].seq = seq;
	return 0;
}

int lb_graft_socket_nudge(const struct lb_graft_connection *c, uint32_t seq, uint32_t ack,
			  const uint32_t *tsval)
{
	unsigned int leg = ntohs(c->peer.in4.sin_port) == 80 ? LB_LEG_BACKEND : LB_LEG_CLIENT;

	fx.probes[leg]++;
	fx.bare = c->bare;
	if (fx.answers[leg]) {
		fx.table[0].leg[leg].last_ns = fx.now_ns;
		fx.table[0].leg[leg].came.packets++;
	}
	return fx.probe_err;
}

bool lb_flows_are_visited(void)
{
	return false;
}

void lb_graft_socket_prime(int fd, bool repeats, bool closed)
{
}

void lb_graft_socket_set_clock(int fd, uint32_t tsval)
{
}

/* --- fakes: the path `nat` -------------------------------------------------------------------- */

bool lb_nat_is_adopted(const struct lb_nat *n)
{
	return nat.adopted;
}

struct lb_nat_rule *lb_nat_rule(struct lb_nat *n, uint32_t rule)
{
	return &nat.rules[rule];
}

struct lb_nat_backend *lb_nat_backend(struct lb_nat *n, uint32_t backend)
{
	return &nat.backends[backend];
}

uint32_t lb_nat_find_backends(struct lb_nat *n)
{
	return LB_NAT_BACKENDS_CHUNK;
}

int lb_nat_make_backend(struct lb_nat *n, uint32_t backend)
{
	return backend < LB_NAT_BACKENDS_CHUNK ? 0 : -ENOSPC;
}

struct lb_nat_side *lb_nat_side(struct lb_nat *n, uint32_t pair)
{
	return &nat.sides[pair];
}

struct lb_nat_config *lb_nat_config(struct lb_nat *n)
{
	return &nat.config;
}

struct lb_nat_terms *lb_nat_terms(struct lb_nat *n)
{
	return &nat.terms;
}

struct lb_nat_lease *lb_nat_lease(struct lb_nat *n, uint32_t backend)
{
	return &nat.leases[backend];
}

void lb_nat_void_leases(struct lb_nat *n)
{
	nat.terms.void_ns = lb_clock_ns();
}

void lb_nat_put_handed(struct lb_nat *n, const struct lb_addr *client,
		       const struct lb_nat_handed *handed)
{
}

void lb_nat_note_taken(struct lb_nat *n, uint32_t backend, uint32_t source, uint16_t port)
{
	nat.taken = lb_nat_taken_key(backend, source, port);
}

int lb_nat_give(struct lb_nat *n, uint32_t pair)
{
	assert_int_equal(fx.table[pair].owner, LB_GRAFT_BY_PROGRAM);
	nat.given++;
	return 0;
}

int lb_nat_sweep(struct lb_nat *n, uint32_t from, uint32_t count)
{
	assert_in_range(from + count, 1, PAIRS);
	nat.swept += count;
	return 0;
}

void lb_nat_remind(struct lb_nat *n, uint32_t pair)
{
	nat.reminded++;
}

/* No rule shares the limit of its clients with the kernel. */
int lb_nat_conns_ask(struct lb_nat *n, const struct lb_nat_conns_ask *ask)
{
	assert_int_equal(ask->what, LB_NAT_CONNS_PAY);
	return LB_NAT_CONNS_NO_ROOM;
}

struct lb_nat_conns_rule *lb_nat_conns_rule(struct lb_nat *n, uint32_t rule)
{
	fail();
	return NULL;
}

void lb_nat_conns_each(struct lb_nat *n, uint32_t rule, lb_nat_conns_fn *fn, void *arg)
{
	fail();
}

int lb_nat_ring_fd(const struct lb_nat *n)
{
	return 103;
}

bool lb_nat_consume(struct lb_nat *n, const struct lb_nat_reader *reader)
{
	for (unsigned int i = 0; i < nat.records_count; i++)
		reader->record(reader->arg, &nat.records[i]);
	for (unsigned int i = 0; i < nat.notices_count; i++)
		reader->notice(reader->arg, &nat.notices[i]);
	nat.records_count = nat.notices_count = 0;
	nat.slices++;
	return nat.flooded;
}

uint64_t lb_nat_count(struct lb_nat *n, enum lb_nat_counter which)
{
	return which == LB_NAT_COUNT_STALE ? nat.stale : nat.lost;
}

/* --- fixture ---------------------------------------------------------------------------------- */

static inline void keep_line(struct lb_account *a, const char *line, size_t len)
{
	fx.lines++;
	memcpy(fx.line, line, len);
	fx.line[len] = '\0';
}

static inline void run_posts(void)
{
	while (fx.posts_count) {
		const struct lb_loop_post post = fx.posts[--fx.posts_count];

		post.fn(post.arg);
	}
}

static inline void advance(uint64_t ms)
{
	for (uint64_t i = 0; i < ms; i++) {
		run_posts();
		fx.now_ns += 1000000;
		for (size_t t = 0; t < LB_ARRAY_SIZE(fx.timers); t++) {
			struct lb_timer *timer = fx.timers[t];

			if (!timer || !timer->armed || timer->due_ms > fx.now_ns / 1000000)
				continue;
			timer->armed = false;
			timer->fn(timer);
		}
	}
}

/* Reports pair <pair> to the flow table, as the BPF program does when a flow ends. */
static inline void tell(uint32_t pair)
{
	fx.events[fx.events_count++] = pair;
	fx.ring->fn(fx.ring, EPOLLIN);
}

static inline void set_addr(struct lb_graft_leg *leg, uint32_t own, uint32_t peer,
			    uint16_t own_port, uint16_t peer_port)
{
	leg->saddr[0] = htonl(own);
	leg->daddr[0] = htonl(peer);
	leg->sport = htons(own_port);
	leg->dport = htons(peer_port);
}

/* Pair <pair> as a session has left it: client 192.0.2.9:4000, backend 192.0.2.1:80. */
static inline struct lb_graft *graft(uint32_t pair)
{
	struct lb_graft *g = &fx.table[pair];

	set_addr(&g->leg[LB_LEG_CLIENT], 0xc0000202, 0xc0000201, (uint16_t)(20000 + pair), 80);
	set_addr(&g->leg[LB_LEG_BACKEND], 0xc0000202, 0xc0000209, 8080, 4000);
	g->leg[0].ack_max = 1111;
	g->leg[1].ack_max = 2222;
	for (unsigned int i = 0; i < 2; i++)
		g->leg[i].edge = g->leg[i].ack_max + 60000;
	g->leg[0].bytes = 700;
	g->leg[1].bytes = 900;
	g->leg[0].last_ns = g->leg[0].data_ns = fx.now_ns;
	g->accept_ns = fx.now_ns - 5 * SECOND;
	g->tries = 1;
	g->rule_hash = lb_hash_name("web");
	g->stage = LB_GRAFT_FULL;
	g->owner = LB_GRAFT_KEPT;
	fx.hooked[pair * 2] = fx.hooked[pair * 2 + 1] = true;
	lb_ports_take(fx.ports, (uint16_t)(20000 + pair));
	return g;
}

/* Takes free entries and puts them back, until it is the turn of <pair>. */
static inline void take_entry(uint32_t pair)
{
	for (uint32_t i = 0, got; i < PAIRS; i++) {
		assert_int_equal(lb_grafts_get(fx.grafts, &got), 0);
		if (got == pair)
			return;
		lb_grafts_put(fx.grafts, got);
	}
	fail_msg("entry %u is not free", pair);
}

/* The same flow as of graft(), but a daemon runs and has counted it. */
static inline struct lb_graft *living(uint32_t pair)
{
	struct lb_graft *g;

	take_entry(pair);
	g = graft(pair);
	fx.counters[0].active++;
	fx.backend.active++;
	fx.backend.holders++;
	*lb_grafts_owner(fx.grafts, pair) =
		(struct lb_graft_owner){.rule = &fx.rule,
					.backend = &fx.backend,
					.has_rule_slot = true,
					.ports = lb_ports_hold(fx.ports),
					.counted = true};
	fx.grafts->kept++;
	lb_grafts_wake(fx.grafts);
	return g;
}

static inline int refuse_session(struct lb_account *a, uint32_t entry, enum lb_return_cause cause)
{
	fx.takes[cause]++;
	return -EMFILE;
}

static inline void start(void)
{
	const struct lb_flow_table_opts opts = {.account = &fx.account,
						.grafts = fx.grafts,
						.shard.count = 1,
						.source = fx.source,
						.rules = &fx.rule,
						.rules_count = 1,
						.take = fx.has_sessions ? refuse_session : NULL,
						.ports = fx.port_pool};

	assert_int_equal(lb_flow_table_new(&fx.flows, &opts), 0);
}

static inline int setup(void **state)
{
	const struct lb_graft_config config = {
		.max_flows = PAIRS, .port_min = PORT_MIN, .port_max = PORT_MAX};

	memset(&fx, 0, sizeof(fx));
	fx.now_ns = 1000 * SECOND;
	fx.config.name = (char *)"web";
	fx.config.timeouts.idle_ms = 60000;
	fx.backend_config.addr = (char *)"backend.example:80";
	fx.backend.config = &fx.backend_config;
	assert_int_equal(lb_addr_parse("192.0.2.1:80", &fx.backend.addr), 0);
	fx.backend.pool = &fx.pool;
	fx.backend.id = 11;
	fx.backend.holders = 1;
	fx.set[0] = &fx.backend;
	fx.pool = (struct lb_pool){.backends = fx.set, .count = 1};
	pthread_mutex_init(&fx.pool.lock, NULL);
	lb_list_init(&fx.pool.left);
	lb_list_init(&fx.pool.entries);
	fx.rule = (struct lb_rule){.config = &fx.config, .id = 7, .pool = &fx.pool};
	assert_int_equal(lb_select_new(&fx.rule.select, &fx.pool, 0), 0);
	fx.account.counters = fx.counters;
	fx.account.log_line = keep_line;
	assert_int_equal(lb_port_pool_new(&fx.port_pool), 0);
	assert_int_equal(lb_ports_open_from(fx.port_pool, NULL, &fx.backend.addr, PORT_MIN,
					    PORT_MAX, &fx.ports),
			 0);
	assert_int_equal(lb_grafts_new(&fx.grafts, NULL, &config), 0);
	return 0;
}

static inline int teardown(void **state)
{
	lb_flow_table_free(&fx.flows);
	lb_grafts_free(&fx.grafts);
	lb_port_pool_free(&fx.port_pool);
	lb_select_free(&fx.rule.select);
	return 0;
}

static inline void assert_gone(uint32_t pair)
{
	assert_int_equal(fx.table[pair].stage, LB_GRAFT_FREE);
	assert_false(fx.hooked[pair * 2] || fx.hooked[pair * 2 + 1]);
	assert_true(lb_ports_may_graft(fx.ports, (uint16_t)(20000 + pair)));
}

static inline void assert_counted_out(enum lb_reason reason)
{
	assert_int_equal(fx.counters[0].ends[reason], 1);
	assert_int_equal(fx.counters[0].active, 0);
	assert_int_equal(fx.backend.active, 0);
	assert_int_equal(fx.backend.holders, 1);
	assert_int_equal(fx.grafts->kept, 0);
	assert_int_equal(fx.lines, 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

static inline void cut(struct lb_flows which, enum lb_reason reason)
{
	lb_flow_store_cut(lb_flow_table_store(fx.flows), which, reason);
}

#endif
