/* SPDX-License-Identifier: MIT */
/* The programs find backends, leases and picks in chunks that the daemon adds while they run. */
#include "tc_nat.h"

/* Gives the entry <index> the address of backend <number> of rule_open(). */
static struct lb_nat_backend *copy_backend(uint32_t index, uint32_t number)
{
	assert_int_equal(lb_nat_make_backend(nat, index), 0);
	*lb_nat_backend(nat, index) = *lb_nat_backend(nat, number);
	return lb_nat_backend(nat, index);
}

static void assert_goes_to(uint16_t port, uint32_t number)
{
	struct segment syn = syn_of(false, port), out = forward(&syn);
	struct end to = backend(false, number);

	assert_memory_equal(&out.to, &to, sizeof(to));
}

static void backends_of_later_chunks_get_flows_and_have_leases(void **state)
{
	const uint32_t picks[] = {LB_NAT_BACKENDS_CHUNK, LB_NAT_BACKENDS_MAX - 1};
	struct segment syn = syn_of(false, 41000);

	sandbox_required();
	rule_open(false);
	assert_int_equal(lb_nat_find_backends(nat), LB_NAT_BACKENDS_CHUNK);
	for (uint32_t i = 0; i < 2; i++)
		copy_backend(picks[i], i + 1);
	assert_int_equal(lb_nat_make_backend(nat, LB_NAT_BACKENDS_MAX), -ENOSPC);
	assert_int_equal(lb_nat_set_picks(nat, RULE, picks, 2), 0);
	for (uint16_t i = 0; i < 2; i++) {
		assert_goes_to(40000 + i, i + 1);
		assert_int_equal(lb_nat_backend(nat, picks[i])->flows, 1);
	}
	lb_nat_lease(nat, picks[0])->obstacle = LB_NAT_COUNT_UP_ROUTE;
	assert_int_equal(send_segment(&syn).code, TC_ACT_UNSPEC);
	assert_goes_to(40002, 2);
}

static void the_picks_of_a_rule_may_span_chunks(void **state)
{
	const uint32_t count = LB_NAT_PICKS_CHUNK + 100;
	struct lb_nat_rule *rule;
	uint32_t *picks, last;

	sandbox_required();
	rule_open(false);
	rule = lb_nat_rule(nat, RULE);
	picks = calloc(count, sizeof(*picks));
	assert_non_null(picks);
	for (uint32_t i = 0; i < count; i++)
		picks[i] = i % BACKENDS;
	assert_int_equal(lb_nat_set_picks(nat, RULE, picks, count), 0);
	free(picks);
	last = LB_NAT_PICKS_CHUNK - 1 - rule->picks_at;
	rule->turn = last;
	for (uint16_t i = 0; i < BACKENDS; i++)
		assert_goes_to(40000 + i, (last + i) % BACKENDS);
}

static void the_search_by_load_finds_the_last_of_many(void **state)
{
	uint32_t picks[LB_NAT_LOAD_MAX];

	sandbox_required();
	rule_open(false);
	for (uint32_t i = 0; i < LB_NAT_LOAD_MAX; i++) {
		bool is_last = i == LB_NAT_LOAD_MAX - 1;

		picks[i] = BACKENDS + i;
		copy_backend(picks[i], is_last)->used = is_last ? 5 : 9;
	}
	lb_nat_rule(nat, RULE)->method = LB_NAT_BY_LOAD;
	assert_int_equal(lb_nat_set_picks(nat, RULE, picks, LB_NAT_LOAD_MAX), 0);
	assert_goes_to(40000, 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(backends_of_later_chunks_get_flows_and_have_leases,
				       nat_reset),
		cmocka_unit_test_setup(the_picks_of_a_rule_may_span_chunks, nat_reset),
		cmocka_unit_test_setup(the_search_by_load_finds_the_last_of_many, nat_reset),
	};

	return cmocka_run_group_tests(tests, nat_setup, nat_teardown);
}
