/* SPDX-License-Identifier: MIT */
/* `client_connection_limit` on the path `nat`: the programs and the daemon count in one word. */
#include "kernel/nat/conns.h"

#include "base/clock.h"
#include "kernel/records.h"
#include "other_cpu.h"
#include "rule/limits/client_connection_limit.h"
#include "tc_nat.h"
#include "tcp/nat/quotas.h"

#define RACES 3000u

static struct lb_client_connection_limit *limit;
static cpu_set_t cpus;

static void set_limit(uint32_t max)
{
	assert_int_equal(lb_client_connection_limit_new(&limit, max), 0);
	assert_int_equal(lb_nat_conns_open_tables(nat), 0);
	lb_nat_conns_rule(nat, RULE)->name_hash = lb_nat_rule(nat, RULE)->name_hash;
	lb_client_connection_limit_set_nat(limit, nat, RULE);
}

/* <max> 0: the rule has no limit yet. */
static void begin(bool ipv6, uint32_t max)
{
	nat_begin_test(ipv6);
	lb_client_connection_limit_free(&limit);
	lb_nat_conns_drop_tables(nat);
	if (max)
		set_limit(max);
}

static int end(void **state)
{
	lb_client_connection_limit_free(&limit);
	return nat_teardown(state);
}

struct sum {
	uint32_t clients, open;
};

static void add_up(void *arg, const struct lb_nat_conns_key *key, uint32_t open)
{
	struct sum *sum = arg;

	sum->clients++;
	sum->open += open;
}

static void assert_table(uint32_t entries, uint32_t open)
{
	struct sum sum = {};

	lb_nat_conns_each(nat, RULE, add_up, &sum);
	assert_int_equal(sum.clients, entries);
	assert_int_equal(sum.open, open);
}

struct flow {
	struct segment out, back; /* the SYN that the backend got, and the client's SYN-ACK */
};

static struct flow open_half(const struct segment *syn)
{
	struct flow f = {.out = forward(syn)};
	struct segment accept = accept_of(&f.out);

	f.back = forward(&accept);
	return f;
}

static struct flow half(bool ipv6, uint16_t port)
{
	struct segment syn = syn_of(ipv6, port);

	return open_half(&syn);
}

static struct segment from_client(const struct flow *f, uint8_t flags)
{
	return answer_to(&f->back, flags, f->back.ack);
}

/* The client sends a segment. Returns the flags of what the program sends. */
static uint8_t client_sends(const struct flow *f, uint8_t flags)
{
	struct segment s = from_client(f, flags);

	return forward(&s).flags;
}

static struct flow open_flow(bool ipv6, uint16_t port)
{
	struct flow f = half(ipv6, port);

	assert_int_equal(client_sends(&f, ACK), ACK);
	return f;
}

static bool is_left(const struct segment *syn)
{
	uint64_t before = counted(LB_NAT_COUNT_UP_CLIENT);

	return send_segment(syn).code == TC_ACT_UNSPEC &&
	       counted(LB_NAT_COUNT_UP_CLIENT) == before + 1;
}

static bool goes_to_the_listener(bool ipv6, uint16_t port)
{
	struct segment syn = syn_of(ipv6, port);

	return is_left(&syn);
}

static struct lb_addr the_client(bool ipv6)
{
	struct end from = client(ipv6, 0);

	return addr_of(ipv6, &from);
}

static bool daemon_takes(bool ipv6)
{
	struct lb_addr addr = the_client(ipv6);

	return lb_client_connection_limit_take(limit, &addr, 0);
}

static void daemon_releases(bool ipv6)
{
	struct lb_addr addr = the_client(ipv6);

	lb_client_connection_limit_release(limit, &addr);
}

static void both_ways_in_share_the_limit(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct flow f;

		begin(ipv6, 3);
		f = open_flow(ipv6, 40000);
		assert_true(daemon_takes(ipv6));
		(void)open_flow(ipv6, 40001);
		assert_true(goes_to_the_listener(ipv6, 40002));
		assert_false(daemon_takes(ipv6));
		assert_table(1, 3);
		daemon_releases(ipv6);
		(void)open_flow(ipv6, 40003);
		assert_false(daemon_takes(ipv6));
		client_sends(&f, RST);
		assert_true(daemon_takes(ipv6));
	}
}

static void a_client_is_an_address_or_a_network_of_64_bits(void **state)
{
	struct segment syn = syn_of(true, 40001);

	begin(true, 1);
	(void)open_flow(true, 40000);
	syn.from.addr[8] = 0x80;
	assert_true(is_left(&syn));
	syn.from.addr[7] = 1;
	(void)open_half(&syn);
	assert_table(2, 1);
	begin(false, 1);
	(void)open_flow(false, 40000);
	syn = syn_of(false, 40001);
	syn.from.addr[15]++;
	(void)open_half(&syn);
	assert_table(2, 1);
}

static void the_second_fin_frees_the_slot_without_the_last_ack(void **state)
{
	struct segment accept, fin;
	struct flow f;

	begin(false, 1);
	f = open_flow(false, 40000);
	client_sends(&f, FIN | ACK);
	assert_table(1, 1);
	accept = accept_of(&f.out);
	fin = answer_to(&f.out, FIN | ACK, accept.seq + 1);
	(void)forward(&fin);
	assert_table(0, 0);
	(void)open_flow(false, 40001);
}

static void a_full_ring_costs_no_slot(void **state)
{
	uint64_t lost;

	begin(false, 1);
	lost = counted(LB_NAT_COUNT_LOST);
	for (uint32_t i = 0; counted(LB_NAT_COUNT_LOST) < lost + 3; i++) {
		struct flow f = open_flow(false, (uint16_t)(40000 + i % 1000));

		assert_true(i < LB_NAT_RING_BYTES / sizeof(struct lb_nat_record));
		client_sends(&f, RST);
		age(2 * SECOND);
		assert_int_equal(lb_nat_sweep(nat, 0, PAIRS), 1);
	}
	assert_table(0, 0);
}

static void forged_syns_keep_nobody_out_and_leave_nothing(void **state)
{
	begin(false, 2);
	(void)half(false, 40000);
	(void)half(false, 40001);
	assert_true(goes_to_the_listener(false, 40002));
	assert_true(daemon_takes(false));
	assert_true(daemon_takes(false));
	daemon_releases(false);
	daemon_releases(false);
	assert_table(1, 0);
	age(11 * SECOND);
	assert_int_equal(lb_nat_sweep(nat, 0, PAIRS), 2);
	assert_table(0, 0);
}

static void a_forged_reset_frees_the_slot_only_for_a_moment(void **state)
{
	struct flow f;

	begin(false, 1);
	f = open_flow(false, 40000);
	client_sends(&f, RST);
	assert_table(0, 0);
	lb_nat_sweep(nat, 0, PAIRS);
	lb_nat_sweep(nat, 0, PAIRS);
	assert_table(0, 0);
	/* A second later, the client still sends. */
	lb_graft_table_entry(table, 0)->due_ns -= SECOND;
	age(SECOND);
	client_sends(&f, ACK);
	lb_nat_sweep(nat, 0, PAIRS);
	assert_int_equal(SUM(flows), 1);
	assert_false(daemon_takes(false));
	client_sends(&f, RST);
	assert_table(0, 0);
}

static struct lb_nat_record last;

static void on_record(void *arg, const struct lb_nat_record *r)
{
	last = *r;
}

static void a_client_whose_slot_has_gone_gets_a_reset(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct flow f;

		begin(ipv6, 1);
		f = half(ipv6, 40000);
		assert_true(daemon_takes(ipv6));
		assert_int_equal(client_sends(&f, ACK), RST);
		lb_nat_consume(nat, &(struct lb_nat_reader){.record = on_record});
		assert_int_equal(last.end, LB_NAT_END_CLIENT_LIMIT);
		assert_int_equal(SUM(flows) + SUM(half), 0);
		daemon_releases(ipv6);
		assert_table(0, 0);
	}
}

static void a_flow_moves_to_the_daemon_with_its_slot(void **state)
{
	struct lb_addr addr = the_client(false);
	struct flow f;

	begin(false, 2);
	(void)open_flow(false, 40000);
	f = half(false, 40001);
	assert_true(lb_client_connection_limit_inherit(limit, &addr, 0));
	assert_table(1, 1);
	assert_int_equal(client_sends(&f, ACK), ACK);
	lb_nat_conns_ask(nat, &(struct lb_nat_conns_ask){LB_NAT_CONNS_PAY, .entry = 0});
	assert_table(1, 2);
	daemon_releases(false);
	client_sends(&f, RST);
	assert_table(0, 0);
}

static void flows_outlive_changes_of_the_limit(void **state)
{
	struct flow older, opening, late, counted_one;

	begin(false, 0);
	older = open_flow(false, 40000);
	opening = half(false, 40001);
	late = half(false, 40002);
	set_limit(1);
	assert_int_equal(client_sends(&opening, ACK), ACK);
	assert_int_equal(client_sends(&late, ACK), RST);
	/* A flow without a mark takes nothing back. */
	client_sends(&older, RST);
	assert_table(1, 1);
	lb_client_connection_limit_set(limit, 3);
	counted_one = open_flow(false, 40003);
	assert_true(daemon_takes(false));
	lb_client_connection_limit_set_nat(limit, NULL, 0);
	assert_table(1, 2);
	(void)open_flow(false, 40004);
	client_sends(&opening, RST);
	client_sends(&counted_one, RST);
	assert_table(0, 0);
	lb_client_connection_limit_set_nat(limit, nat, RULE);
	assert_table(1, 1);
}

static struct lb_addr other_client(uint32_t i)
{
	return (struct lb_addr){.in4 = {AF_INET, .sin_addr = {htonl(0x0c000000 + i)}}};
}

static void the_daemon_counts_a_client_for_which_the_kernel_has_no_room(void **state)
{
	struct lb_addr other;

	begin(false, 2);
	for (uint32_t i = 0; i < PAIRS; i++) {
		other = other_client(i);
		assert_true(lb_client_connection_limit_take(limit, &other, 0));
	}
	assert_true(goes_to_the_listener(false, 40000));
	assert_int_equal(SUM(flows) + SUM(half), 0);
	assert_true(daemon_takes(false));
	assert_true(daemon_takes(false));
	assert_false(daemon_takes(false));
	daemon_releases(false);
	assert_true(lb_nat_conns_rule(nat, RULE)->spilled);
	assert_table(PAIRS, PAIRS);
	/* The first free entry is for the spilled client. */
	lb_client_connection_limit_release(limit, &other);
	assert_false(lb_nat_conns_rule(nat, RULE)->spilled);
	(void)open_flow(false, 40001);
	assert_true(goes_to_the_listener(false, 40002));
	assert_table(PAIRS, PAIRS + 1);
}

struct racer {
	struct frame_bytes in, out;
	bool won;
};

static void race_in_kernel(void *arg)
{
	struct racer *r = arg;

	r->won = run_raw(&r->in, &r->out, 0) == TC_ACT_REDIRECT &&
		 !(r->out.b[ETH_LEN + IP4_LEN + 13] & RST);
}

static void race_in_daemon(void *arg)
{
	((struct racer *)arg)->won = daemon_takes(false);
}

static void race(uint32_t round, const struct segment *s, struct racer *kernel,
		 struct racer *daemon)
{
	kernel->in = build(s);
	other_cpu_race(&(struct cpu_job){race_in_kernel, kernel, round * 7 % 1500},
		       &(struct cpu_job){race_in_daemon, daemon, round * 13 % 1500});
}

/* First for the last slot, then with the deletion of the client's entry. */
static void two_cpus_never_share_a_slot_or_lose_a_count(void **state)
{
	begin(false, 1);
	other_cpu_start(cpus);
	for (uint32_t i = 0; i < RACES; i++) {
		struct flow f = half(false, (uint16_t)(40000 + i));
		struct segment ack = from_client(&f, ACK), rst = from_client(&f, RST);
		struct racer kernel, daemon;

		race(i, &ack, &kernel, &daemon);
		assert_int_equal(kernel.won + daemon.won, 1);
		if (kernel.won)
			race(i, &rst, &kernel, &daemon);
		assert_table(daemon.won, daemon.won);
		if (daemon.won)
			daemon_releases(false);
		assert_table(0, 0);
		age(2 * SECOND);
		lb_nat_sweep(nat, 0, PAIRS);
	}
}

/* --- two nodes share the limit ---------------------------------------------------------------- */

static struct {
	struct lb_limits *nodes[2]; /* this node, and the other one */
	struct lb_client_connection_limit *there;
	uint64_t now_us; /* an hour ahead, so that no loan ends by the kernel's clock */
} cluster;

static void deliver(void *arg, uint64_t to, const uint8_t *bytes, size_t len)
{
	lb_limits_receive(cluster.nodes[to - 1], 3 - to, bytes, len, cluster.now_us);
}

static void tick_both(void)
{
	cluster.now_us += 1000 * LB_SHARE_TICK_MS;
	for (int i = 1; i >= 0; i--)
		lb_limits_tick(cluster.nodes[i], ++cluster.now_us, deliver, NULL);
}

static void join_cluster(uint32_t max)
{
	const struct lb_rule_config config = {.name = "r", .connection_limits.cluster = true};

	cluster.now_us = (lb_clock_ns() + 3600 * SECOND) / 1000;
	empty_map(nat->skel->maps.lb_nat_keys);
	memset(lb_nat_quotas(nat), 0, sizeof(struct lb_quotas));
	for (uint32_t i = 0; i < 2; i++) {
		const struct lb_limits_params p = {1 + i, 1 + i, 1, 8, 1000};

		assert_int_equal(lb_limits_new(&cluster.nodes[i], &p, cluster.now_us), 0);
		assert_int_equal(lb_limits_join(cluster.nodes[i], 2 - i, cluster.now_us), 0);
	}
	assert_int_equal(lb_client_connection_limit_new(&cluster.there, max), 0);
	lb_client_connection_limit_share(limit, cluster.nodes[0], config.name);
	lb_client_connection_limit_share(cluster.there, cluster.nodes[1], config.name);
	lb_nat_quotas_move(cluster.nodes[0], nat);
	lb_nat_quotas_follow(nat, RULE, &config);
	tick_both();
}

static void leave_cluster(void)
{
	lb_client_connection_limit_free(&limit);
	lb_client_connection_limit_free(&cluster.there);
	for (int i = 0; i < 2; i++)
		lb_limits_free(&cluster.nodes[i]);
}

/* The client tries at a daemon for five seconds. Returns how many connections it gets. */
static uint32_t fill_at(struct lb_client_connection_limit *at, bool ipv6)
{
	struct lb_addr addr = the_client(ipv6);
	uint32_t got = 0;

	for (int i = 0; i < 50; i++) {
		while (lb_client_connection_limit_take(at, &addr, cluster.now_us))
			got++;
		tick_both();
	}
	return got;
}

static void quota_that_only_the_kernel_uses_is_not_lent(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		begin(ipv6, 8);
		join_cluster(8);
		(void)open_flow(ipv6, 40000);
		(void)open_flow(ipv6, 40001);
		/* Half of the own quota is in use, so the cluster has to hear of the client. */
		assert_true(goes_to_the_listener(ipv6, 40002));
		assert_in_range(fill_at(cluster.there, ipv6), 5, 6);
		assert_int_equal(fill_at(cluster.there, ipv6), 0);
		leave_cluster();
	}
}

static void a_new_client_gets_no_quota_that_is_lent(void **state)
{
	begin(false, 8);
	join_cluster(8);
	assert_int_equal(fill_at(cluster.there, false), 8);
	assert_true(goes_to_the_listener(false, 40000));
	assert_int_equal(fill_at(limit, false), 0);
	assert_true(goes_to_the_listener(false, 40001));
	leave_cluster();
}

static void the_kernel_spends_borrowed_quota(void **state)
{
	begin(false, 8);
	join_cluster(8);
	assert_int_equal(fill_at(limit, false), 8);
	daemon_releases(false);
	daemon_releases(false);
	(void)open_flow(false, 40000);
	(void)open_flow(false, 40001);
	assert_true(goes_to_the_listener(false, 40002));
	assert_int_equal(fill_at(cluster.there, false), 0);
	leave_cluster();
}

static void count_notice(void *count, const struct lb_nat_notice *n)
{
	*(uint32_t *)count += n->kind == LB_NAT_NOTICE_CLOSED;
}

static void count_record(void *count, const struct lb_nat_record *r)
{
	++*(uint32_t *)count;
}

static void the_ring_is_read_in_slices_with_each_record_once(void **state)
{
	uint32_t count = 0;
	const struct lb_nat_reader reader = {count_record, count_notice, &count};

	begin(false, 0);
	for (uint32_t i = 0; i < LB_RECORDS_SLICE + 5; i++) {
		struct flow f = open_flow(false, (uint16_t)(40000 + i));

		client_sends(&f, RST);
		age(2 * SECOND);
		assert_int_equal(lb_nat_sweep(nat, 0, PAIRS), 1);
	}
	assert_true(lb_nat_consume(nat, &reader));
	assert_int_equal(count, LB_RECORDS_SLICE);
	assert_true(lb_nat_consume(nat, &reader));
	assert_false(lb_nat_consume(nat, &reader));
	assert_int_equal(count, 2 * (LB_RECORDS_SLICE + 5));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(both_ways_in_share_the_limit),
		cmocka_unit_test(a_client_is_an_address_or_a_network_of_64_bits),
		cmocka_unit_test(the_second_fin_frees_the_slot_without_the_last_ack),
		cmocka_unit_test(a_full_ring_costs_no_slot),
		cmocka_unit_test(forged_syns_keep_nobody_out_and_leave_nothing),
		cmocka_unit_test(a_forged_reset_frees_the_slot_only_for_a_moment),
		cmocka_unit_test(a_client_whose_slot_has_gone_gets_a_reset),
		cmocka_unit_test(a_flow_moves_to_the_daemon_with_its_slot),
		cmocka_unit_test(flows_outlive_changes_of_the_limit),
		cmocka_unit_test(the_daemon_counts_a_client_for_which_the_kernel_has_no_room),
		cmocka_unit_test(two_cpus_never_share_a_slot_or_lose_a_count),
		cmocka_unit_test(quota_that_only_the_kernel_uses_is_not_lent),
		cmocka_unit_test(a_new_client_gets_no_quota_that_is_lent),
		cmocka_unit_test(the_kernel_spends_borrowed_quota),
		cmocka_unit_test(the_ring_is_read_in_slices_with_each_record_once),
	};

	/* nat_setup() keeps this thread on one of them. */
	if (sched_getaffinity(0, sizeof(cpus), &cpus))
		return 1;
	return cmocka_run_group_tests(tests, nat_setup, end);
}
