/* SPDX-License-Identifier: MIT */
/*
 * Limits of a cluster on the path `nat`: the programs spend what this node has agreed on with
 * another one. The cluster's clock is an hour ahead, so the buckets of shared keys stand still in
 * the kernel.
 */
#include "tcp/nat/quotas.h"

#include "base/clock.h"
#include "tc_nat.h"
#include "tcp/nat/rates.h"

#define HERE  0u
#define THERE 1u

static struct lb_limits *limits[2];
static struct lb_rate_limit *rates[2];
static struct lb_rule_config config;
static uint64_t now_us;
static uint16_t next_port;
static bool ipv6;

static void close_nodes(void)
{
	for (int i = 0; i < 2; i++) {
		lb_rate_limit_free(&rates[i]);
		lb_limits_free(&limits[i]);
	}
}

static void follow_config(void)
{
	lb_rate_limit_set(rates[HERE], &config.rate_limit, now_us * 1000);
	lb_nat_quotas_follow(nat, RULE, &config);
	lb_nat_rate_enter(nat, RULE, rates[HERE], 64, lb_clock_ns());
}

/* Two nodes share a rule with these rates. */
static void begin(bool six, struct lb_rate_limit_config rate)
{
	sandbox_required();
	nat_reset(NULL);
	rule_open(ipv6 = six);
	empty_map(nat->skel->maps.lb_nat_buckets);
	empty_map(nat->skel->maps.lb_nat_keys);
	memset(lb_nat_quotas(nat), 0, sizeof(struct lb_quotas));
	close_nodes();
	rate.enabled = rate.cluster = true;
	rate.ipv6_prefix = 64;
	config = (struct lb_rule_config){.name = "r", .rate_limit = rate};
	now_us = (lb_clock_ns() + 3600 * SECOND) / 1000;
	next_port = 40000;
	for (uint32_t i = 0; i < 2; i++) {
		const struct lb_limits_params p = {1 + i, 1 + i, 1, 8, 1000};

		assert_int_equal(lb_limits_new(&limits[i], &p, now_us), 0);
		assert_int_equal(lb_limits_join(limits[i], 2 - i, now_us), 0);
		assert_int_equal(lb_rate_limit_new(&rates[i], &rate), 0);
		lb_rate_limit_share(rates[i], limits[i], config.name, now_us * 1000);
	}
	lb_nat_quotas_move(limits[HERE], nat);
	follow_config();
}

static int end(void **state)
{
	close_nodes();
	return nat_teardown(state);
}

/* --- the cluster ------------------------------------------------------------------------------ */

static struct lb_addr client_addr(void)
{
	struct end from = client(ipv6, 0);

	return addr_of(ipv6, &from);
}

static void deliver(void *arg, uint64_t to, const uint8_t *bytes, size_t len)
{
	lb_limits_receive(limits[to - 1], 3 - to, bytes, len, now_us);
}

static void tick(uint32_t node)
{
	lb_limits_tick(limits[node], ++now_us, deliver, NULL);
}

static void tick_both(void)
{
	now_us += 1000 * LB_SHARE_TICK_MS;
	tick(THERE);
	tick(HERE);
}

static void ask_there(uint32_t times)
{
	struct lb_addr addr = client_addr();
	uint64_t until;

	for (uint32_t i = 0; i < times; i++)
		(void)lb_rate_limit_take(rates[THERE], &addr, now_us * 1000, &until);
}

static enum lb_rate_limit_verdict daemon_takes(void)
{
	struct lb_addr addr = client_addr();
	uint64_t until;

	return lb_nat_rate_take(nat, RULE, rates[HERE], &addr, now_us * 1000, &until);
}

static void keep_view(void *arg, const struct lb_share_view *v)
{
	*(struct lb_share_view *)arg = *v;
}

/* The key that this node has tracked last. */
static struct lb_share_view view(void)
{
	struct lb_share_view v = {};

	lb_limits_look(limits[HERE], now_us, &(struct lb_limits_report){}, keep_view, &v);
	return v;
}

/* The other node tells of the client. This one lends nothing before its next tick. */
static void other_node_needs_quota(void)
{
	ask_there(100);
	now_us += 1000 * LB_SHARE_TICK_MS;
	tick(THERE);
}

/* --- the client ------------------------------------------------------------------------------- */

static struct segment open_half(void)
{
	struct segment s = syn_of(ipv6, next_port++), out = forward(&s), back = accept_of(&out);

	return forward(&back);
}

/* Completes the handshake. False: the client is reset instead. */
static bool complete(const struct segment *back)
{
	struct segment ack = answer_to(back, ACK, back->ack);

	return forward(&ack).flags != RST;
}

static void open_flows(uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		struct segment back = open_half();

		assert_true(complete(&back));
	}
}

static void assert_left(enum lb_nat_counter why)
{
	struct segment s = syn_of(ipv6, next_port++);
	uint64_t before = counted(why);

	assert_int_equal(send_segment(&s).code, TC_ACT_UNSPEC);
	assert_int_equal(counted(why), before + 1);
}

/* The client has exactly <tokens>, which it does not spend. */
static void assert_tokens(uint32_t tokens)
{
	for (uint32_t i = 0; i < tokens; i++)
		(void)open_half();
	assert_left(LB_NAT_COUNT_UP_RATE);
	age(11 * SECOND);
	assert_int_equal(lb_nat_sweep(nat, 0, PAIRS), tokens);
}

/* --- tests ------------------------------------------------------------------------------------ */

static const struct lb_rate_limit_config slow = {.connections_per_second = 1, .burst = 8};

static void a_node_spends_its_own_quota_without_the_daemon(void **state)
{
	for (int six = 0; six < 2; six++) {
		begin(six, slow);
		open_flows(4);
		assert_left(LB_NAT_COUNT_UP_RATE);
		assert_int_equal(view().key, 0);
		/* The key is shared from now on, and its bucket is as empty. */
		assert_int_equal(daemon_takes(), LB_RATE_LIMIT_CLIENT);
		assert_int_equal(view().safe, 500);
		assert_left(LB_NAT_COUNT_UP_RATE);
	}
}

static void a_new_node_lowers_the_own_quota_at_once(void **state)
{
	begin(false, slow);
	assert_tokens(4);
	assert_int_equal(lb_limits_join(limits[HERE], 7, now_us), 0);
	assert_int_equal(lb_limits_join(limits[HERE], 8, now_us), 0);
	assert_tokens(2);
}

static void a_shared_key_begins_with_what_the_client_has_left(void **state)
{
	begin(false, slow);
	open_flows(1);
	other_node_needs_quota();
	assert_left(LB_NAT_COUNT_UP_RATE);
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_TAKEN);
	open_flows(2);
	assert_left(LB_NAT_COUNT_UP_RATE);
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_CLIENT);
}

static void lent_quota_is_not_spent(void **state)
{
	for (int six = 0; six < 2; six++) {
		begin(six, slow);
		other_node_needs_quota();
		tick_both();
		assert_true(view().lent > 490);
		/* The own bucket is full. What is left of the quota holds one token. */
		assert_left(LB_NAT_COUNT_UP_RATE);
		assert_int_equal(daemon_takes(), LB_RATE_LIMIT_TAKEN);
		assert_left(LB_NAT_COUNT_UP_RATE);
		assert_int_equal(daemon_takes(), LB_RATE_LIMIT_CLIENT);
	}
}

static void a_handshake_under_way_gets_no_token_that_is_lent(void **state)
{
	struct segment first, second;

	begin(false, slow);
	first = open_half();
	second = open_half();
	other_node_needs_quota();
	assert_true(complete(&first));
	/* That was demand, which has to fade. */
	for (int i = 0; i < 20 && !view().lent; i++) {
		ask_there(100);
		tick_both();
	}
	assert_true(view().lent > 0);
	assert_false(complete(&second));
}

static void the_connections_of_the_kernel_are_demand(void **state)
{
	begin(false, slow);
	other_node_needs_quota();
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_TAKEN);
	open_flows(3);
	now_us += 1000 * LB_SHARE_TICK_MS - 1;
	tick(HERE);
	assert_int_equal(view().demand, 4 * 1000 * 1000 / LB_SHARE_TICK_MS);
	assert_int_equal(view().lent, 0);
}

static void borrowed_quota_ends_without_the_daemon(void **state)
{
	struct lb_quota_terms *terms;
	struct lb_quota *q;
	uint64_t until, back_us;

	begin(false, (struct lb_rate_limit_config){.connections_per_second = 1000, .burst = 8});
	for (int i = 0; i < 500; i++) {
		struct lb_addr addr = client_addr();

		(void)lb_rate_limit_take(rates[HERE], &addr, now_us * 1000, &until);
		if (i % 100 == 99)
			tick_both();
	}
	assert_true(view().borrowed > 490000);
	/* The bucket is seeded from the empty own one, and then fills. */
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_CLIENT);
	tick_both();
	assert_tokens(7);
	q = &lb_nat_quotas(nat)->all[0];
	terms = &q->terms[q->version & 1];
	back_us = terms->until_us - lb_clock_ns() / 1000;
	terms->since_us -= back_us;
	terms->until_us -= back_us;
	assert_tokens(4);
}

static void the_rate_of_the_whole_rule_is_shared_too(void **state)
{
	const struct lb_quota *of_client;
	uint64_t spent;

	begin(false, (struct lb_rate_limit_config){.connections_per_second = 1,
						   .burst = 8,
						   .rule_connections_per_second = 1,
						   .rule_burst = 4});
	lb_rate_limit_name(rates[HERE], (const uint8_t[16]){[10] = 255, 255, 10, 0, 0, 2},
			   now_us * 1000);
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_TAKEN);
	open_flows(1);
	assert_left(LB_NAT_COUNT_UP_RATE);
	of_client = &lb_nat_quotas(nat)->all[0];
	assert_true(of_client->seeded);
	spent = of_client->spent;
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_RULE);
	assert_int_equal(view().limit.burst, 4);
	assert_int_equal(of_client->spent, spent);
}

static void a_reload_takes_effect_on_a_shared_key(void **state)
{
	begin(false, slow);
	other_node_needs_quota();
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_TAKEN);
	assert_tokens(3);
	config.rate_limit.burst = 4;
	follow_config();
	assert_left(LB_NAT_COUNT_UP_RATE);
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_TAKEN);
	open_flows(1);
	assert_left(LB_NAT_COUNT_UP_RATE);
	/* Alone, the node has the whole limit. */
	config.rate_limit.cluster = false;
	follow_config();
	empty_map(nat->skel->maps.lb_nat_buckets);
	assert_tokens(4);
}

static void a_client_with_the_hash_of_another_has_its_own_quota(void **state)
{
	begin(false, slow);
	other_node_needs_quota();
	tick_both();
	assert_int_equal(daemon_takes(), LB_RATE_LIMIT_TAKEN);
	assert_left(LB_NAT_COUNT_UP_RATE);
	lb_nat_quotas(nat)->all[0].addr[3] ^= 1;
	assert_tokens(3);
}

static void want_all_slots(struct lb_limits_holder *h, const struct lb_share_label *label,
			   uint32_t max, struct lb_share_use *ret)
{
	*ret = (struct lb_share_use){.most = 10, .wanted = 10};
}

static void follow_slots(struct lb_limits_holder *h, struct lb_limits *l, bool strangers,
			 uint64_t us)
{
	const struct lb_share_label label = {.rule = "r", .kind = h->kind};

	(void)lb_limits_follow(l, &(struct lb_share_ask){lb_share_key(&label), {10}, &label}, true,
			       us);
}

static void borrowed_connections_end_without_the_daemon(void **state)
{
	struct lb_limits_holder holder = {.rule = "r",
					  .kind = LB_SHARE_RULE_CONNECTIONS,
					  .use = want_all_slots,
					  .look = follow_slots};
	struct lb_quotas *quotas;

	begin(false, slow);
	quotas = lb_nat_quotas(nat);
	config.connection_limits.cluster = true;
	follow_config();
	lb_limits_add_holder(limits[HERE], &holder);
	for (int i = 0; i < 3; i++)
		tick_both();
	assert_int_equal(quotas->all[0].slots, 10);
	assert_in_range(quotas->node.slots_until_us, now_us, now_us + 1000 * LB_SHARE_LOAN_MS);
	open_flows(1);
	quotas->node.slots_until_us = lb_clock_ns() / 1000;
	assert_left(LB_NAT_COUNT_UP_QUOTA);
	/* The daemon runs again, and has only its own quota. */
	now_us += 1000 * LB_SHARE_LOAN_MS;
	tick(HERE);
	assert_int_equal(quotas->all[0].slots, 5);
	open_flows(1);
	lb_limits_remove_holder(limits[HERE], &holder);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_node_spends_its_own_quota_without_the_daemon),
		cmocka_unit_test(a_new_node_lowers_the_own_quota_at_once),
		cmocka_unit_test(a_shared_key_begins_with_what_the_client_has_left),
		cmocka_unit_test(lent_quota_is_not_spent),
		cmocka_unit_test(a_handshake_under_way_gets_no_token_that_is_lent),
		cmocka_unit_test(the_connections_of_the_kernel_are_demand),
		cmocka_unit_test(borrowed_quota_ends_without_the_daemon),
		cmocka_unit_test(the_rate_of_the_whole_rule_is_shared_too),
		cmocka_unit_test(a_reload_takes_effect_on_a_shared_key),
		cmocka_unit_test(a_client_with_the_hash_of_another_has_its_own_quota),
		cmocka_unit_test(borrowed_connections_end_without_the_daemon),
	};

	return cmocka_run_group_tests(tests, nat_setup, end);
}
