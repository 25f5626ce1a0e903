/* SPDX-License-Identifier: MIT */
/* One shard as a store with copies. The sink and the clock are fakes, and no datagram is sent. */
#include "udp/copy/copy.h"

#include <arpa/inet.h>
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include <lb/flow.h>

#include "backend/source/source.h"
#include "rule/limits/ban_list.h"
#include "rule/limits/rule_limit.h"
#include "udp/adopt.h"
#include "udp/report.h"
#include "unit/backend/balance/fixture.h"

#define ENTRIES   64u
#define NS_PER_MS 1000000ull
#define US_PER_S  1000000ull
#define YEAR_S    (365 * 24 * 3600ull)
#define HERE      "127.0.0.1"
#define GONE      "192.0.2.201"

static struct lb_udp_meta meta;
static struct lb_udp_table table;
static struct lb_counters counters;
static struct lb_account account;
static struct lb_fd_budget fds;
static struct lb_rule_config config;
static struct lb_rule rule;
static struct lb_udp *udp;
static struct lb_addr own;
static uint16_t port; /* a free one, outside of the shard's range */

static struct {
	struct lb_copy_sink sink;
	bool is_full, is_unwilling;
	uint32_t puts, ends, lines;
	struct lb_copy last;
	uint64_t ended;
	char line[LB_FLOW_LINE_MAX];
} seen;

static uint64_t uptime_ms = 100000;

int clock_gettime(clockid_t clock, struct timespec *ret)
{
	*ret = (struct timespec){(time_t)(uptime_ms / 1000), (long)(uptime_ms % 1000 * NS_PER_MS)};
	return 0;
}

static bool sink_wants(const struct lb_copy_sink *s, const struct lb_passing_key *key,
		       const lb_mapped_ip source)
{
	return !seen.is_unwilling;
}

static bool sink_put(struct lb_copy_sink *s, const struct lb_copy *copy)
{
	seen.puts += !seen.is_full;
	seen.last = *copy;
	return !seen.is_full;
}

static void sink_end(struct lb_copy_sink *s, uint64_t id, bool by_peers)
{
	seen.ends++;
	seen.ended = id;
}

static void log_line(struct lb_account *a, const char *line, size_t len)
{
	seen.lines++;
	snprintf(seen.line, sizeof(seen.line), "%s ", line);
}

static struct lb_addr addr_of(const char *host, uint16_t number)
{
	struct lb_addr addr = {.sa.sa_family = AF_INET};

	assert_int_equal(inet_pton(AF_INET, host, &addr.in4.sin_addr), 1);
	lb_addr_set_port(&addr, number);
	return addr;
}

/* Returns a socket with a port that the kernel has picked, and its address in *ret. */
static int bind_any(struct lb_addr *ret)
{
	int fd = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK, 0);

	*ret = addr_of(HERE, 0);
	assert_int_equal(bind(fd, &ret->sa, lb_addr_len(ret)), 0);
	assert_int_equal(getsockname(fd, &ret->sa, &(socklen_t){sizeof(*ret)}), 0);
	return fd;
}

static void make_shard(bool paused)
{
	const struct lb_udp_opts opts = {.account = &account,
					 .table = table,
					 .history_fd = -1,
					 .fds = &fds,
					 .port_min = 61100,
					 .port_max = 61100,
					 .paused = paused};

	assert_int_equal(lb_udp_new(&udp, &opts), 0);
}

static void listen_with(int fd)
{
	struct lb_udp_listener *l;

	assert_int_equal(lb_udp_listener_new(&l, &rule, &own, fd), 0);
	assert_int_equal(lb_udp_listen(udp, &l), 0);
}

static int begin(void **state)
{
	struct lb_addr free;

	meta = (struct lb_udp_meta){0};
	table = (struct lb_udp_table){
		&meta,
		calloc(2 * (size_t)lb_udp_table_buckets(ENTRIES), sizeof(*table.index)),
		calloc(ENTRIES, sizeof(*table.flows)),
	};
	memset(&seen, 0, sizeof(seen));
	seen.sink = (struct lb_copy_sink){sink_wants, sink_put, sink_end};
	counters = (struct lb_counters){0};
	fds = (struct lb_fd_budget){.max = 400};
	account = (struct lb_account){
		.counters = &counters, .copies = &seen.sink, .log_line = log_line};
	config = (struct lb_rule_config){.name = "u", .protocol = LB_PROTOCOL_UDP};
	config.on_down = LB_ON_DOWN_RESET;
	config.udp = (struct lb_rule_udp_config){.answers = LB_ANSWERS_ANY, .rest_ms = 3600000};
	setup(NULL, 1, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	fx.backends[0].addr = addr_of("203.0.113.1", 80);
	fx.backends[0].sources = calloc(1, sizeof(struct lb_sources) + sizeof(struct lb_source));
	rule = (struct lb_rule){.config = &config, .id = 1, .pool = &fx.pool, .select = fx.select};
	if (lb_udp_table_format(&table, ENTRIES) || lb_loop_new(&account.loop) ||
	    lb_rule_limit_new(&rule.limit, &(struct lb_rule_config){.max_connections = 1}))
		return -1;
	make_shard(false);
	listen_with(bind_any(&own));
	close(bind_any(&free));
	port = lb_addr_port(&free);
	return 0;
}

/* All that the flows have held is given back in the end. */
static int end(void **state)
{
	lb_udp_stop(udp);
	assert_int_equal(udp->common->busy_copies, 0);
	lb_udp_free(&udp);
	assert_int_equal(counters.active, 0);
	assert_int_equal(lb_backend_active(&fx.backends[0]), 0);
	assert_int_equal(fx.backends[0].holders, 1);
	lb_loop_free(account.loop);
	lb_rule_limit_free(&rule.limit);
	lb_select_free(&fx.select);
	free(fx.backends[0].sources);
	free(table.index);
	free(table.flows);
	return 0;
}

/* Another node's flow, which is a minute old and has just had its tenth answer. */
static struct lb_udp_record theirs(const char *source)
{
	const struct lb_addr client = addr_of("198.51.100.7", 4000), from = addr_of(source, port);

	return (struct lb_udp_record){
		.key = {lb_udp_key_of(&client, &own), lb_udp_key_of(&fx.backends[0].addr, &from)},
		.stamp = 77,
		.writer = udp->common->writer + 1,
		.rule = lb_hash_name(config.name),
		.is_answered = true,
		.age_us = 60 * US_PER_S,
		.first_answer_us = 1500,
		.leg = {{.all = {1000, 10}}, {.all = {2000, 10}}},
	};
}

static struct lb_copy copy_of(struct lb_udp_record r, uint64_t stale_ms)
{
	struct lb_copy copy;

	lb_udp_record_write(&r, &copy);
	copy.taken_ns = (int64_t)(lb_loop_now_ns(account.loop) - stale_ms * NS_PER_MS);
	return copy;
}

static int inherit_stale(struct lb_udp_record r, uint64_t stale_ms)
{
	const struct lb_copy copy = copy_of(r, stale_ms);

	return udp->store.ops->inherit(&udp->store, &copy);
}

static int inherit(struct lb_udp_record r)
{
	return inherit_stale(r, 0);
}

static struct lb_udp_entry *entry_of(struct lb_udp_record r)
{
	return lb_udp_find(udp, LB_LEG_CLIENT, &r.key[LB_LEG_CLIENT]);
}

static struct lb_udp_entry *inherited(struct lb_udp_record r)
{
	assert_int_equal(inherit(r), 0);
	assert_non_null(entry_of(r));
	return entry_of(r);
}

/* Makes the flow of <r> as if it had begun here. */
static struct lb_udp_entry *ours(struct lb_udp_record r)
{
	struct lb_udp_entry *e = inherited(r);

	lb_udp_flow_of(e)->copy_stamp = 0;
	*lb_udp_copied_of(e) = (struct lb_udp_copied){0};
	return e;
}

static struct lb_udp_record record_of(struct lb_udp_entry *e)
{
	struct lb_udp_record r;
	struct lb_copy copy;

	assert_true(udp->store.ops->copy(&(struct lb_flow_ref){.item = e}, &copy));
	assert_int_equal(lb_udp_record_read(&copy, &r), 0);
	return r;
}

static void ask(struct lb_udp_entry *e, uint32_t bytes)
{
	lb_udp_count(lb_udp_flow_of(e), LB_LEG_CLIENT, 1, bytes, bytes,
		     lb_loop_now_ns(account.loop));
}

/* Visits <e> after <later_ms>. Returns whether it was copied. */
static bool visit(struct lb_udp_entry *e, uint64_t later_ms)
{
	uint32_t before = seen.puts;

	uptime_ms += later_ms;
	lb_timer_stop(account.loop, &e->timer);
	e->timer.fn(&e->timer);
	return seen.puts > before;
}

#define assert_logged(count, words)                    \
	do {                                           \
		assert_int_equal(seen.lines, count);   \
		if (!strstr(seen.line, " " words " ")) \
			fail_msg("%s", seen.line);     \
	} while (0)

/* --- putting ---------------------------------------------------------------------------------- */

static void a_flow_is_copied_after_a_second_then_as_it_changes_and_ends_once(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	struct lb_udp_entry *e;

	r.age_us = US_PER_S / 2;
	e = ours(r);
	assert_false(visit(e, 0));
	seen.is_full = true;
	assert_false(visit(e, 500));
	seen.is_full = false;
	assert_true(visit(e, 0));
	assert_false(visit(e, 20000));
	assert_true(visit(e, 10000));
	ask(e, 5);
	assert_true(visit(e, 1000));
	assert_int_equal(lb_udp_record_read(&seen.last, &r), 0);
	assert_int_equal(r.leg[LB_LEG_CLIENT].all.bytes, 1005);
	lb_udp_end(e, LB_REASON_KILLED, 0);
	assert_int_equal(seen.ends, 1);
	assert_int_equal(seen.ended, seen.last.id);
}

static void many_busy_flows_share_a_rate(void **state)
{
	struct lb_udp_entry *e = ours(theirs(HERE));

	assert_true(visit(e, 0));
	udp->common->busy_copies += 20000;
	ask(e, 5);
	assert_false(visit(e, 9000));
	assert_true(visit(e, 1000));
	udp->common->busy_copies -= 20000;
}

static void some_flows_have_no_copy(void **state)
{
	const struct lb_addr local = addr_of(HERE, 4000);
	struct lb_udp_record r = theirs(HERE);
	struct lb_udp_entry *e = ours(r);
	struct lb_copy copy;

	seen.is_unwilling = true;
	assert_false(visit(e, 0));
	seen.is_unwilling = false;
	lb_udp_flow_of(e)->answers = 1;
	assert_false(visit(e, 0));
	assert_false(udp->store.ops->copy(&(struct lb_flow_ref){.item = e}, &copy));
	lb_udp_end(e, LB_REASON_KILLED, 0);
	r.key[LB_LEG_CLIENT] = lb_udp_key_of(&local, &own);
	assert_false(visit(ours(r), 0));
	assert_int_equal(seen.ends, 0);
}

static void single_exchanges_have_a_budget_that_conversations_do_not_need(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	struct lb_udp_entry *e;
	uint32_t copied = 0;

	r.leg[0].all.datagrams = r.leg[1].all.datagrams = 1;
	e = ours(r);
	for (uint32_t i = 0; i < 101000; i++) {
		lb_udp_flow_of(e)->copy_stamp = 0;
		lb_udp_copied_of(e)->put_ms = 0;
		copied += visit(e, 0);
	}
	assert_int_equal(copied, 100000);
	assert_true(visit(e, 10));
	lb_udp_flow_of(e)->copy_stamp = 0;
	lb_udp_copied_of(e)->put_ms = 0;
	assert_false(visit(e, 0));
	/* WireGuard's handshake is a question, its answer, and a third datagram. */
	ask(e, 32);
	assert_true(visit(e, 0));
}

/* --- inheriting ------------------------------------------------------------------------------- */

static void an_inherited_flow_has_its_port_and_counts_and_exceeds_a_limit(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	struct lb_udp_entry *e;

	assert_true(lb_rule_limit_take(rule.limit));
	e = inherited(r);
	lb_rule_limit_release(rule.limit);
	assert_false(lb_rule_limit_take(rule.limit));
	assert_ptr_equal(lb_udp_find(udp, LB_LEG_BACKEND, &r.key[LB_LEG_BACKEND]), e);
	assert_int_equal(e->port->number, port);
	assert_int_equal(lb_backend_active(&fx.backends[0]), 1);
	ask(e, 5);
	assert_true(visit(e, 0));
	assert_int_equal(seen.last.id, copy_of(r, 0).id);
	lb_udp_end(e, LB_REASON_KILLED, 0);
	assert_logged(1, "up=1005 down=2000");
	assert_int_equal(counters.bytes[0], 5);
	assert_int_equal(counters.bytes[1], 0);
	assert_int_equal(counters.connections, 0);
}

static void a_flow_may_be_older_than_the_boot_of_its_heir(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	struct lb_udp_entry *e;

	r.age_us = 30 * YEAR_S * US_PER_S;
	assert_int_equal(inherit_stale(r, 10 * YEAR_S * 1000), 0);
	e = entry_of(r);
	assert_in_range(record_of(e).age_us, 40 * YEAR_S * US_PER_S - 1001, 40 * YEAR_S * US_PER_S);
	assert_int_equal(record_of(e).first_answer_us, r.first_answer_us);
	config.timeouts.max_lifetime_ms = 40 * YEAR_S * 1000 + 1000;
	visit(e, 0);
	assert_true(e->is_open);
	visit(e, 1001);
	assert_logged(1, "reason=max_lifetime");
	assert_in_range(counters.duration_sum_ms, 40 * YEAR_S * 1000 + 1000,
			40 * YEAR_S * 1000 + 1001);
}

static uint64_t silent_ms_after(uint64_t silent_ms, uint64_t stale_ms)
{
	struct lb_udp_record r = theirs(HERE);
	uint64_t last_ns;

	r.leg[0].silent_us = r.leg[1].silent_us = silent_ms * 1000;
	assert_int_equal(inherit_stale(r, stale_ms), 0);
	last_ns = lb_udp_last_ns(lb_udp_flow_of(entry_of(r)));
	lb_udp_end(entry_of(r), LB_REASON_KILLED, 0);
	return (lb_loop_now_ns(account.loop) - last_ns) / NS_PER_MS;
}

static void the_idle_time_goes_on_but_a_stale_copy_ends_no_flow(void **state)
{
	config.timeouts.idle_ms = 1000;
	assert_int_equal(silent_ms_after(700, 0), 700);
	assert_int_equal(silent_ms_after(200, 300), 500);
	assert_int_equal(silent_ms_after(800, 300), 700);
	assert_int_equal(silent_ms_after(0, 4000), 0);
}

static void a_merge_adds_what_each_node_has_counted_alone(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	struct lb_udp_entry *e = inherited(r);

	/* The old owner's last copy comes late, twice, and then an older one. */
	ask(e, 5);
	r.leg[0].all.bytes = 1100;
	assert_int_equal(inherit(r), 0);
	assert_int_equal(inherit(r), 0);
	assert_int_equal(inherit(theirs(HERE)), 0);
	assert_int_equal(record_of(e).leg[0].all.bytes, 1105);
	/* Our own copy returns. */
	assert_int_equal(inherit(record_of(e)), 0);
	assert_int_equal(record_of(e).leg[0].all.bytes, 1105);
	/* In a split brain, our heir has gone on from that copy. */
	ask(e, 20);
	r.leg[0].known.bytes = 1105;
	r.leg[0].all.bytes = 1405;
	assert_int_equal(inherit(r), 0);
	assert_int_equal(lb_udp_report(udp).flows, 1);
	lb_udp_end(e, LB_REASON_KILLED, 0);
	assert_logged(1, "up=1425 down=2000");
	assert_int_equal(counters.bytes[0], 25);
}

static void a_flow_that_has_just_begun_gives_way(void **state)
{
	struct lb_udp_record r = theirs(HERE), same_client = r, same_port = r;

	same_client.age_us = same_port.age_us = US_PER_S;
	same_client.key[LB_LEG_BACKEND].own[3] = htonl(INADDR_LOOPBACK + 1);
	same_port.key[LB_LEG_CLIENT].peer_port++;
	ours(same_client);
	ours(same_port);
	assert_int_equal(inherit_stale(r, 100), 0);
	assert_int_equal(lb_udp_flow_of(entry_of(r))->copy_stamp, r.stamp);
	assert_int_equal(lb_udp_report(udp).flows, 1);
	assert_int_equal(counters.ends[LB_REASON_NO_SOURCE], 1);
	assert_int_equal(counters.ends[LB_REASON_NO_PORT], 1);
}

static void an_established_flow_stays_unless_the_copy_is_more_recent(void **state)
{
	struct lb_udp_record r = theirs(HERE), other = r;

	other.key[LB_LEG_BACKEND].own[3] = htonl(INADDR_LOOPBACK + 1);
	other.leg[0].silent_us = other.leg[1].silent_us = 1000;
	ours(other);
	assert_int_equal(inherit_stale(r, 2), -EEXIST);
	assert_logged(1, "reason=no_source");
	assert_int_equal(inherit(r), 0);
	assert_int_equal(lb_udp_flow_of(entry_of(r))->copy_stamp, r.stamp);
}

static void a_flow_that_cannot_go_on_is_logged_with_its_bytes(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	struct lb_addr taken;
	int other_program = bind_any(&taken);

	r.key[LB_LEG_CLIENT].own_port++;
	assert_int_equal(inherit(r), -ENOENT);
	assert_logged(1, "reason=drained");
	r.key[LB_LEG_CLIENT].own_port--;
	r.key[LB_LEG_BACKEND].own_port = taken.in4.sin_port;
	assert_int_equal(inherit(r), -EADDRINUSE);
	assert_logged(2, "reason=no_port");
	close(other_program);
	assert_int_equal(lb_udp_report(udp).entries, 0);
	meta.entries = 1;
	r = theirs(HERE);
	r.rule++; /* another name of the rule is no obstacle */
	inherited(r);
	r.key[LB_LEG_CLIENT].peer_port++;
	r.key[LB_LEG_BACKEND].own[3] = htonl(INADDR_LOOPBACK + 1);
	assert_int_equal(inherit(r), -ENOSPC);
	assert_logged(3, "reason=full");
	assert_logged(3, "up=1000 down=2000");
}

static void a_ban_of_the_heir_ends_the_flow_before_it_displaces_another(void **state)
{
	struct lb_udp_record r = theirs(HERE), same_port = r;
	const struct lb_addr client = lb_udp_key_peer(&r.key[LB_LEG_CLIENT]);
	const struct lb_ban ban = {lb_ban_prefix_of(&client), config.name, LB_BAN_FOREVER};

	assert_int_equal(lb_ban_list_new(&rule.bans), 0);
	assert_int_equal(lb_ban_list_put(rule.bans, &ban), 1);
	same_port.age_us = US_PER_S;
	same_port.key[LB_LEG_CLIENT].peer[3] ^= htonl(1);
	ours(same_port);
	assert_int_equal(inherit(r), -EACCES);
	assert_logged(1, "reason=banned");
	assert_logged(1, "up=1000 down=2000");
	assert_null(entry_of(r));
	assert_non_null(entry_of(same_port));
	lb_ban_list_free(&rule.bans);
}

static void a_backend_that_seems_down_gets_some_seconds(void **state)
{
	struct lb_udp_entry *e;

	fx.backends[0].found_down = true;
	note(0, false);
	e = inherited(theirs(HERE));
	visit(e, 0);
	assert_true(e->is_open);
	visit(e, 10000);
	assert_logged(1, "reason=backend_down");
}

static void the_next_daemon_keeps_the_id_and_the_age(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	const struct lb_copy copy = copy_of(r, 0);
	struct lb_udp_adoption adoption = {0};
	int fd = dup(lb_udp_listener_at(udp, &own)->socket.fd);

	r.age_us = 30 * YEAR_S * US_PER_S;
	inherited(r);
	lb_udp_pause(udp);
	assert_int_equal(inherit(r), -EAGAIN);
	assert_int_equal(udp->store.ops->forget(&udp->store, &copy), -EAGAIN);
	lb_udp_hand_over(udp);
	lb_udp_free(&udp);
	make_shard(true);
	listen_with(fd);
	lb_udp_adopt(udp, &adoption);
	assert_int_equal(adoption.adopted, 1);
	assert_true(visit(entry_of(r), 0));
	assert_int_equal(seen.last.id, copy.id);
	assert_in_range(record_of(entry_of(r)).age_us, r.age_us - 1001, r.age_us);
	assert_int_equal(seen.ends + seen.lines, 0);
}

/* --- handing over ----------------------------------------------------------------------------- */

static void forgetting_leaves_no_trace(void **state)
{
	struct lb_udp_record r = theirs(HERE);
	struct lb_copy copy;

	ask(inherited(r), 5);
	r.stamp++;
	copy = copy_of(r, 0);
	assert_int_equal(udp->store.ops->forget(&udp->store, &copy), 0);
	assert_non_null(entry_of(r));
	copy = copy_of(theirs(HERE), 0);
	for (int i = 0; i < 2; i++)
		assert_int_equal(udp->store.ops->forget(&udp->store, &copy), 0);
	assert_int_equal(lb_udp_report(udp).entries, 0);
	assert_int_equal(lb_udp_ports_find(udp->ports, port)->flows, 0);
	assert_int_equal(seen.ends + seen.lines + account.ends.all + counters.active, 0);
	assert_int_equal(counters.bytes[0], 5);
}

static void a_datagram_that_has_waited_for_a_forgotten_flow_begins_no_new_one(void **state)
{
	const struct lb_udp_record r = theirs(HERE);
	const struct lb_copy copy = copy_of(r, 0);
	struct lb_udp_client c = {.rule = &rule, .key = r.key[LB_LEG_CLIENT]};

	c.addr = lb_udp_key_peer(&c.key);
	inherited(r);
	assert_int_equal(udp->store.ops->forget(&udp->store, &copy), 0);
	assert_null(lb_udp_flow_for(udp, &c));
	assert_int_equal(counters.connections + seen.lines, 0);
	c.key.peer_port++;
	assert_false(lb_udp_is_forgotten(udp, &c.key));
	c.key.peer_port--;
	/* The flow may come back at once. */
	inherited(r);
	assert_ptr_equal(lb_udp_flow_for(udp, &c), entry_of(r));
	uptime_ms += 2000;
	assert_false(lb_udp_is_forgotten(udp, &c.key));
}

static void nothing_ends_a_flow_without_its_source_for_ten_minutes(void **state)
{
	struct lb_udp_entry *e = inherited(theirs(GONE));
	const struct lb_udp_message m = {.bytes = 5, .size = 5};

	uptime_ms += 10000;
	config.timeouts.max_lifetime_ms = 1;
	lb_udp_refused(e, NULL, ENETUNREACH);
	assert_int_equal(counters.connect_failures, 0);
	fx.backends[0].found_down = true;
	note(0, false);
	lb_flow_store_cut(&udp->store, LB_FLOWS_OF_BACKEND(1), LB_REASON_BACKEND_DOWN);
	lb_udp_ask_again(e, &m);
	assert_int_equal(lb_udp_report(udp).dropped[LB_UDP_DROP_UNSENT], 1);
	visit(e, 599000);
	assert_int_equal(seen.lines, 0);
	visit(e, 1000);
	assert_logged(1, "reason=no_source");
}

static void a_client_that_no_node_serves_gets_a_new_flow(void **state)
{
	struct lb_udp_entry *e = inherited(theirs(GONE));

	visit(e, 0);
	assert_true(lb_udp_park_drops(e, LB_LEG_CLIENT));
	visit(e, 31000);
	assert_true(lb_udp_park_drops(e, LB_LEG_CLIENT));
	visit(e, 15000);
	assert_true(lb_udp_park_drops(e, LB_LEG_CLIENT));
	visit(e, 0);
	assert_logged(1, "reason=no_source");
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)
	const struct CMUnitTest tests[] = {
		TEST(a_flow_is_copied_after_a_second_then_as_it_changes_and_ends_once),
		TEST(many_busy_flows_share_a_rate),
		TEST(some_flows_have_no_copy),
		TEST(single_exchanges_have_a_budget_that_conversations_do_not_need),
		TEST(an_inherited_flow_has_its_port_and_counts_and_exceeds_a_limit),
		TEST(a_flow_may_be_older_than_the_boot_of_its_heir),
		TEST(the_idle_time_goes_on_but_a_stale_copy_ends_no_flow),
		TEST(a_merge_adds_what_each_node_has_counted_alone),
		TEST(a_flow_that_has_just_begun_gives_way),
		TEST(an_established_flow_stays_unless_the_copy_is_more_recent),
		TEST(a_flow_that_cannot_go_on_is_logged_with_its_bytes),
		TEST(a_ban_of_the_heir_ends_the_flow_before_it_displaces_another),
		TEST(a_backend_that_seems_down_gets_some_seconds),
		TEST(the_next_daemon_keeps_the_id_and_the_age),
		TEST(forgetting_leaves_no_trace),
		TEST(a_datagram_that_has_waited_for_a_forgotten_flow_begins_no_new_one),
		TEST(nothing_ends_a_flow_without_its_source_for_ten_minutes),
		TEST(a_client_that_no_node_serves_gets_a_new_flow),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
