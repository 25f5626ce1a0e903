/* SPDX-License-Identifier: MIT */
/* `rate_limit` on the path `nat`: the programs and the daemon take tokens from one bucket. */
#include "tcp/nat/rates.h"

#include "base/clock.h"
#include "tc_nat.h"

#define HOUR (3600 * SECOND)

static struct lb_rate_limit *limit;

/* A rule whose clients have <burst> tokens, which come back too slowly to matter here. */
static void begin(bool ipv6, uint32_t burst, uint32_t rule_burst)
{
	const struct lb_rate_limit_config config = {
		.enabled = true,
		.connections_per_second = 1,
		.burst = burst,
		.ipv6_prefix = 64,
		.rule_connections_per_second = !!rule_burst,
		.rule_burst = rule_burst,
	};

	sandbox_required();
	nat_reset(NULL);
	rule_open(ipv6);
	empty_map(nat->skel->maps.lb_nat_buckets);
	lb_rate_limit_free(&limit);
	assert_int_equal(lb_rate_limit_new(&limit, &config), 0);
	lb_nat_rate_enter(nat, RULE, limit, config.ipv6_prefix, lb_clock_ns());
}

static int end(void **state)
{
	lb_rate_limit_free(&limit);
	return nat_teardown(state);
}

/* Sends the client's SYN, and answers it as the backend does. Returns what the client gets. */
static struct segment open_half(bool ipv6, uint16_t port)
{
	struct segment s = syn_of(ipv6, port), out = forward(&s), back = accept_of(&out);

	return forward(&back);
}

/* The client completes the handshake. Returns what the program does with that packet. */
static int complete(const struct segment *back)
{
	struct segment ack = answer_to(back, ACK, back->ack);

	return send_segment(&ack).code;
}

static void open_flow(bool ipv6, uint16_t port)
{
	struct segment back = open_half(ipv6, port);

	assert_int_equal(complete(&back), TC_ACT_REDIRECT);
}

static bool goes_to_the_listener(bool ipv6, uint16_t port)
{
	struct segment s = syn_of(ipv6, port);
	uint64_t before = counted(LB_NAT_COUNT_UP_RATE);
	int code = send_segment(&s).code;

	return code == TC_ACT_UNSPEC && counted(LB_NAT_COUNT_UP_RATE) == before + 1;
}

static enum lb_rate_limit_verdict daemon_takes(bool ipv6, uint64_t *until)
{
	struct end from = client(ipv6, 0);
	struct lb_addr addr = addr_of(ipv6, &from);

	return lb_nat_rate_take(nat, RULE, limit, &addr, lb_clock_ns(), until);
}

static void each_completed_handshake_costs_a_token(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		uint64_t until;

		begin(ipv6, 3, 0);
		open_flow(ipv6, 40000);
		open_flow(ipv6, 40001);
		assert_int_equal(lb_nat_rate_clients(nat, RULE), 1);
		assert_int_equal(daemon_takes(ipv6, &until), LB_RATE_LIMIT_TAKEN);
		assert_true(goes_to_the_listener(ipv6, 40002));
		assert_int_equal(daemon_takes(ipv6, &until), LB_RATE_LIMIT_CLIENT);
		assert_in_range(until, lb_clock_ns(), lb_clock_ns() + SECOND);
	}
}

static void a_syn_alone_costs_nothing(void **state)
{
	uint64_t until;

	begin(false, 2, 0);
	(void)open_half(false, 40000);
	(void)open_half(false, 40001);
	/* No more at the same moment than the client has tokens. */
	assert_true(goes_to_the_listener(false, 40002));
	/* But the daemon gives them to a client that has completed its handshake. */
	assert_int_equal(daemon_takes(false, &until), LB_RATE_LIMIT_TAKEN);
	assert_int_equal(daemon_takes(false, &until), LB_RATE_LIMIT_TAKEN);
	/* When the handshakes are given up, nothing is left of them. */
	age(11 * SECOND);
	assert_int_equal(lb_nat_sweep(nat, 0, PAIRS), 2);
	begin(false, 2, 0);
	open_flow(false, 40000);
	open_flow(false, 40001);
}

static struct lb_nat_record last;

static void on_record(void *arg, const struct lb_nat_record *r)
{
	last = *r;
}

static void a_client_whose_token_has_gone_is_turned_away(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment back, ack, reset;
		uint64_t until;

		begin(ipv6, 1, 0);
		back = open_half(ipv6, 40000);
		assert_int_equal(daemon_takes(ipv6, &until), LB_RATE_LIMIT_TAKEN);
		memset(&last, 0, sizeof(last));
		/* The program resets the client: a firewall would keep this from our stack. */
		ack = answer_to(&back, ACK, back.ack);
		reset = forward(&ack);
		assert_int_equal(reset.flags, RST);
		assert_int_equal(reset.seq, ack.ack);
		assert_int_equal(reset.to.port, 40000);
		lb_nat_consume(nat, &(struct lb_nat_reader){.record = on_record});
		assert_int_equal(last.end, LB_NAT_END_RATE_LIMITED);
		assert_int_equal(last.client_port, htons(40000));
		assert_int_equal(pairs_free(), PAIRS);
		for (uint32_t i = 0; i < BACKENDS; i++) {
			assert_int_equal(lb_nat_backend(nat, i)->flows, 0);
			assert_int_equal(lb_nat_backend(nat, i)->half, 0);
		}
	}
}

static void a_client_that_resets_the_answer_keeps_its_token(void **state)
{
	struct segment back, rst;

	begin(false, 1, 0);
	back = open_half(false, 40000);
	rst = answer_to(&back, RST, back.ack);
	rst.ack = 0;
	(void)send_segment(&rst);
	open_flow(false, 40001);
}

static void all_clients_together_have_a_limit_too(void **state)
{
	uint64_t until;

	begin(false, 5, 2);
	open_flow(false, 40000);
	open_flow(false, 40001);
	assert_true(goes_to_the_listener(false, 40002));
	assert_int_equal(daemon_takes(false, &until), LB_RATE_LIMIT_RULE);
	/* The client keeps the token that it did not use. */
	lb_nat_rule(nat, RULE)->full_ns = 0;
	lb_nat_rule(nat, RULE)->rule_rate.burst_ns = 100 * SECOND;
	for (uint16_t i = 0; i < 3; i++)
		open_flow(false, 40003 + i);
	assert_true(goes_to_the_listener(false, 40006));
}

static void tokens_move_with_the_rule(void **state)
{
	struct lb_rate_limit_config config = {
		.enabled = true, .connections_per_second = 10, .burst = 3, .ipv6_prefix = 64};
	struct end from = client(false, 0);
	struct lb_addr addr = addr_of(false, &from);
	uint64_t began_ns, until;

	/* The daemon gets them. */
	begin(false, 3, 0);
	began_ns = lb_clock_ns();
	open_flow(false, 40000);
	open_flow(false, 40001);
	lb_nat_rate_copy(nat, &(struct lb_nat_rate_target){.rule = RULE, .limit = limit}, 1,
			 lb_clock_ns());
	lb_nat_rate_release(nat, RULE);
	assert_int_equal(lb_rate_limit_take(limit, &addr, lb_clock_ns(), &until),
			 LB_RATE_LIMIT_TAKEN);
	assert_int_equal(lb_rate_limit_take(limit, &addr, lb_clock_ns(), &until),
			 LB_RATE_LIMIT_CLIENT);
	/* The kernel has them again. */
	lb_nat_rate_enter(nat, RULE, limit, 64, lb_clock_ns());
	assert_true(goes_to_the_listener(false, 40002));
	/* A new rate counts at once. */
	lb_rate_limit_set(limit, &config, lb_clock_ns());
	lb_nat_rate_enter(nat, RULE, limit, 64, lb_clock_ns());
	if (daemon_takes(false, &until) == LB_RATE_LIMIT_CLIENT)
		assert_true(until <= lb_clock_ns() + SECOND / 10);
	else
		assert_true(lb_clock_ns() - began_ns >= SECOND / 10); /* a token has come back */
}

/* The daemon accepts <count> other clients once each. Their buckets are full again after <ns>. */
static void others_come(uint32_t count, uint64_t ns)
{
	struct lb_rate *rate = &lb_nat_rule(nat, RULE)->client_rate, before = *rate;
	struct lb_addr addr = {.in4.sin_family = AF_INET};
	static uint32_t next = 0x0b000000;
	uint64_t until;

	*rate = (struct lb_rate){ns, ns};
	for (uint32_t i = 0; i < count; i++) {
		addr.in4.sin_addr.s_addr = htonl(next++);
		assert_int_equal(lb_nat_rate_take(nat, RULE, limit, &addr, lb_clock_ns(), &until),
				 LB_RATE_LIMIT_TAKEN);
	}
	*rate = before;
}

/* As begin(), with two tokens that take an hour each. */
static void begin_slowly(bool ipv6)
{
	begin(ipv6, 2, 0);
	lb_nat_rule(nat, RULE)->client_rate = (struct lb_rate){HOUR, 2 * HOUR};
}

static void a_crowd_makes_no_client_forgotten(void **state)
{
	const uint32_t crowd = 3 * LB_NAT_BUCKETS_MAX;
	uint64_t until;

	begin_slowly(false);
	open_flow(false, 40000);
	open_flow(false, 40001);
	others_come(crowd, HOUR);
	assert_true(goes_to_the_listener(false, 40002));
	assert_int_equal(daemon_takes(false, &until), LB_RATE_LIMIT_CLIENT);
	assert_int_equal(lb_nat_rate_clients(nat, RULE) +
				 lb_rate_limit_clients(limit, lb_clock_ns()) +
				 lb_rate_limit_evicted(limit),
			 crowd + 1);
}

static void the_daemon_counts_a_client_for_which_the_kernel_has_no_room(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		uint64_t until;

		begin_slowly(ipv6);
		others_come(LB_NAT_BUCKETS_MAX, HOUR);
		assert_true(goes_to_the_listener(ipv6, 40000));
		assert_int_equal(daemon_takes(ipv6, &until), LB_RATE_LIMIT_TAKEN);
		/* Room in the kernel does not give the client a second bucket. */
		empty_map(nat->skel->maps.lb_nat_buckets);
		assert_true(goes_to_the_listener(ipv6, 40001));
		assert_int_equal(daemon_takes(ipv6, &until), LB_RATE_LIMIT_TAKEN);
		assert_int_equal(daemon_takes(ipv6, &until), LB_RATE_LIMIT_CLIENT);
		/* The bucket has moved. */
		assert_int_equal(lb_nat_rate_clients(nat, RULE), 1);
		assert_int_equal(lb_rate_limit_clients(limit, lb_clock_ns()), 0);
	}
}

static void full_buckets_make_room(void **state)
{
	uint64_t until;

	begin_slowly(false);
	others_come(LB_NAT_BUCKETS_MAX, 1);
	assert_true(goes_to_the_listener(false, 40000));
	usleep(110000); /* NAT_WEED_NS */
	assert_int_equal(daemon_takes(false, &until), LB_RATE_LIMIT_TAKEN);
	assert_int_equal(lb_rate_limit_clients(limit, lb_clock_ns()), 0);
	open_flow(false, 40001);
	assert_true(goes_to_the_listener(false, 40002));
}

static void a_rule_enters_with_more_clients_than_the_kernel_holds(void **state)
{
	struct lb_addr addr = {.in4.sin_family = AF_INET};
	uint64_t now = lb_clock_ns() + HOUR, until;

	begin(false, 2, 0);
	lb_nat_rate_release(nat, RULE);
	for (uint32_t i = 0; i < LB_NAT_BUCKETS_MAX + 100; i++) {
		addr.in4.sin_addr.s_addr = htonl(0x0c000000 + i);
		(void)lb_rate_limit_take(limit, &addr, now, &until);
	}
	lb_nat_rate_enter(nat, RULE, limit, 64, now);
	assert_int_equal(lb_nat_rate_clients(nat, RULE) + lb_rate_limit_clients(limit, now),
			 LB_NAT_BUCKETS_MAX + 100);
	empty_map(nat->skel->maps.lb_nat_buckets);
	assert_true(goes_to_the_listener(false, 40000));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_completed_handshake_costs_a_token),
		cmocka_unit_test(a_syn_alone_costs_nothing),
		cmocka_unit_test(a_client_whose_token_has_gone_is_turned_away),
		cmocka_unit_test(a_client_that_resets_the_answer_keeps_its_token),
		cmocka_unit_test(all_clients_together_have_a_limit_too),
		cmocka_unit_test(tokens_move_with_the_rule),
		cmocka_unit_test(a_crowd_makes_no_client_forgotten),
		cmocka_unit_test(the_daemon_counts_a_client_for_which_the_kernel_has_no_room),
		cmocka_unit_test(full_buckets_make_room),
		cmocka_unit_test(a_rule_enters_with_more_clients_than_the_kernel_holds),
	};

	return cmocka_run_group_tests(tests, nat_setup, end);
}
