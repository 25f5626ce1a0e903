/* SPDX-License-Identifier: MIT */
/* Counters, passive health and the number of log lines are the same for all paths. */
#include "flow/account/account.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static struct lb_account account;
static struct lb_counters c;
static struct lb_backend backend;
static struct lb_addr client;
static unsigned int lines, failures;

static void count_line(struct lb_account *a, const char *line, size_t len)
{
	lines++;
}

static void count_failure(const struct lb_rule *r, struct lb_backend *b, uint64_t who)
{
	failures++;
}

static const struct lb_rule_config config = {.name = (char *)"web"};
static const struct lb_rule rule = {.config = &config, .failed = count_failure};

static int setup(void **state)
{
	static struct lb_backend_config backend_config = {.addr = (char *)"10.0.0.1:80"};

	account = (struct lb_account){.counters = &c, .log_line = count_line};
	c = (struct lb_counters){};
	backend = (struct lb_backend){.config = &backend_config};
	lines = 0;
	assert_int_equal(lb_addr_parse("192.0.2.1:4711", &client), 0);
	return lb_loop_new(&account.loop);
}

static int teardown(void **state)
{
	lb_loop_free(account.loop);
	return 0;
}

static void first_bytes_are_counted_by_their_time(void **state)
{
	for (int i = 0; i < LB_FIRST_BYTE_BUCKETS; i++) {
		lb_account_first_byte(&account, &rule, &backend, lb_first_byte_bounds_us[i]);
		lb_account_first_byte(&account, &rule, &backend, lb_first_byte_bounds_us[i] + 1);
	}
	assert_memory_equal(c.first_bytes, backend.counts.first_bytes, sizeof(c.first_bytes));
	assert_int_equal(c.first_byte_sum_us, backend.counts.first_byte_sum_us);
	assert_int_equal(c.first_bytes[0], 1);
	for (int i = 1; i < LB_FIRST_BYTE_BUCKETS; i++)
		assert_int_equal(c.first_bytes[i], 2);
	assert_int_equal(c.first_bytes[LB_FIRST_BYTE_BUCKETS], 1);
}

static void connects_are_counted_by_their_time(void **state)
{
	lb_account_connected(&account, &rule, &backend, 0);
	lb_account_connected(&account, &rule, &backend, 100);
	lb_account_connected(&account, &rule, &backend, 101);
	lb_account_connected(&account, &rule, &backend, 10000000);
	lb_account_connected(&account, &rule, &backend, 10000001);
	assert_int_equal(c.connects[0], 2);
	assert_int_equal(c.connects[1], 1);
	assert_int_equal(c.connects[LB_CONNECT_BUCKETS - 1], 1);
	assert_int_equal(c.connects[LB_CONNECT_BUCKETS], 1);
	assert_int_equal(c.connect_sum_us, 20000202);
	assert_memory_equal(c.connects, backend.counts.connects, sizeof(c.connects));
	assert_int_equal(c.connect_sum_us, backend.counts.connect_sum_us);
}

static void end(enum lb_carrier_id carrier, enum lb_reason reason, uint64_t down, int error)
{
	lb_account_end(&account, &rule, &backend,
		       &(struct lb_flow_record){.client = &client,
						.carrier = carrier,
						.reason = reason,
						.bytes = {5, down},
						.error = error});
}

static void a_backend_that_resets_without_an_answer_fails_on_every_path(void **state)
{
	for (enum lb_carrier_id path = 0; path < LB_CARRIER_MAX_; path++) {
		failures = 0;
		end(path, LB_REASON_RESET_BY_BACKEND, 1, ECONNRESET);
		end(path, LB_REASON_RESET_BY_CLIENT, 0, ETIMEDOUT);
		assert_int_equal(failures, 0);
		end(path, LB_REASON_RESET_BY_BACKEND, 0, 0);
		end(path, LB_REASON_RESET_BY_BACKEND, 1, ETIMEDOUT);
		assert_int_equal(failures, 2);
	}
}

static void refuse_many(void *arg)
{
	for (int i = 0; i < 500; i++) {
		end(LB_CARRIER_NONE, LB_REASON_RATE_LIMITED, 0, 0);
		end(LB_CARRIER_NAT, LB_REASON_RATE_LIMITED, 0, 0);
	}
}

/* The flood comes within one event-loop iteration, in which the time stands still. */
static void a_flood_of_refusals_is_no_flood_of_lines_on_any_path(void **state)
{
	assert_int_equal(lb_loop_post(account.loop, refuse_many, NULL), 0);
	lb_loop_stop(account.loop);
	assert_int_equal(lb_loop_run(account.loop), 0);
	assert_int_equal(lines, 100);
	assert_int_equal(c.unlogged, 900);
	assert_int_equal(c.ends[LB_REASON_RATE_LIMITED], 1000);
}

static void ends_say_what_was_cut_and_by_carrier(void **state)
{
	struct lb_ends sum = {.all = 1};

	end(LB_CARRIER_RELAY, LB_REASON_DONE, 0, 0);
	end(LB_CARRIER_GRAFT, LB_REASON_DRAINED, 0, 0);
	end(LB_CARRIER_NONE, LB_REASON_KILLED, 0, 0);
	end(LB_CARRIER_RELAY, LB_REASON_RESET_BY_CLIENT, 0, 0);
	lb_account_add_ends(&sum, &account.ends);
	assert_int_equal(sum.all, 5);
	assert_int_equal(sum.cut[LB_CARRIER_RELAY], 0);
	assert_int_equal(sum.cut[LB_CARRIER_GRAFT], 1);
	assert_int_equal(sum.cut[LB_CARRIER_MAX_], 1);
}

static void sums_are_sums(void **state)
{
	struct lb_counters a = {.connections = 1, .duration_sum_ms = 5};
	const struct lb_counters b = {.connections = 2, .duration_sum_ms = 6, .active = 3};

	lb_account_add(&a, &b);
	assert_int_equal(a.connections, 3);
	assert_int_equal(a.duration_sum_ms, 11);
	assert_int_equal(a.active, 3);
}

static void every_reason_has_a_word_of_its_own(void **state)
{
	for (int i = 0; i < LB_REASON_MAX_; i++) {
		assert_true(*lb_reason_word((enum lb_reason)i));
		for (int j = 0; j < i; j++)
			assert_string_not_equal(lb_reason_word((enum lb_reason)i),
						lb_reason_word((enum lb_reason)j));
	}
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(first_bytes_are_counted_by_their_time),
		TEST(connects_are_counted_by_their_time),
		TEST(a_backend_that_resets_without_an_answer_fails_on_every_path),
		TEST(a_flood_of_refusals_is_no_flood_of_lines_on_any_path),
		TEST(ends_say_what_was_cut_and_by_carrier),
		TEST(sums_are_sums),
		TEST(every_reason_has_a_word_of_its_own),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
