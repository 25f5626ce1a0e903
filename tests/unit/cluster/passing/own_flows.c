/* SPDX-License-Identifier: MIT */
/* Which flows of a table a node announces, and when. */
#include "cluster/passing/own_flows.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/passing/conversations.h"

#define ENTRIES 262143u /* the last word of the bitmap is not full */
#define SECOND  (1000 / LB_CONVERSATIONS_TICK_MS)
#define SHARED  0x0a000001u
#define OTHER   0x0a000002u

static struct {
	struct lb_udp_meta meta;
	struct lb_udp_table table;
	struct lb_announced *set;
	struct lb_own_flows *own;
	uint32_t shared, clients, changes;
	uint64_t now_ms;
} t;

static bool is_shared(void *arg, const lb_mapped_ip address)
{
	return address[3] == t.shared;
}

static int set_up(void **state)
{
	memset(&t, 0, sizeof(t));
	t.shared = SHARED;
	t.meta.entries = ENTRIES;
	t.table = (struct lb_udp_table){.meta = &t.meta,
					.flows = calloc(ENTRIES, sizeof(*t.table.flows)),
					.changed = calloc(ENTRIES / 64 + 1, sizeof(uint64_t))};
	t.set = calloc(1, sizeof(*t.set));
	return lb_own_flows_new(&t.own,
				&(struct lb_own_flows_opts){t.table, t.set, is_shared, NULL});
}

static int tear_down(void **state)
{
	lb_own_flows_free(&t.own);
	lb_announced_fini(t.set);
	free(t.set);
	free(t.table.flows);
	free(t.table.changed);
	return 0;
}

/* Returns what the last tick does. */
static bool run(uint32_t ticks)
{
	bool has_begun = false;

	while (ticks--) {
		has_begun = lb_own_flows_follow(t.own, t.now_ms += LB_CONVERSATIONS_TICK_MS);
		t.changes += t.set->updates_end - t.set->updates_first;
		t.set->updates_first = t.set->updates_end;
	}
	return has_begun;
}

/* Gives <entry> the flow of a new client with one exchange, in place of any other. */
static struct lb_udp_flow *begin(uint32_t entry, uint32_t rule)
{
	struct lb_udp_flow *f = &t.table.flows[entry];

	lb_udp_clear(f);
	f->rule = rule;
	f->side[0].key = (struct lb_udp_key){.peer_port = 1, .own_port = 2};
	lb_ip_map(f->side[0].key.peer, ++t.clients);
	lb_ip_map(f->side[0].key.own, SHARED);
	f->side[0].datagrams = f->side[1].datagrams = 1;
	lb_udp_set_stage(f, LB_UDP_OPEN);
	lb_udp_table_note(&t.table, entry);
	if (entry >= t.meta.used)
		t.meta.used = entry + 1;
	return f;
}

static uint64_t hash_of(const struct lb_udp_flow *f)
{
	struct lb_passing_key key = {.client_port = 1, .own_port = 2, .protocol = IPPROTO_UDP};

	lb_ip_map(key.client, f->side[0].key.peer[3]);
	lb_ip_map(key.own, f->side[0].key.own[3]);
	return lb_filter_hash(&key);
}

static bool is_announced(const struct lb_udp_flow *f)
{
	return lb_announced_has(t.set, hash_of(f));
}

static uint32_t count_announced(void)
{
	uint32_t count = 0;

	for (uint32_t page = 0; page < LB_PAGES; page++)
		count += t.set->pages[page].count;
	return count;
}

static void only_conversations_on_shared_addresses_are_announced(void **state)
{
	struct lb_udp_flow *plain = begin(0, 1), *elsewhere = begin(1, 1);

	elsewhere->side[0].key.own[3] = OTHER;
	begin(2, 1)->answers = 1;
	begin(3, 1)->side[0].key.variant = 1u << 31;
	lb_udp_set_stage(begin(4, 1), LB_UDP_PREPARED);
	assert_true(run(1));
	assert_true(is_announced(plain));
	assert_int_equal(count_announced(), 1);
	t.shared = OTHER;
	lb_own_flows_look_again(t.own);
	run(1);
	assert_true(is_announced(elsewhere));
	assert_int_equal(count_announced(), 1);
}

static void the_next_tick_follows_an_entry_that_is_used_again_or_rests(void **state)
{
	struct lb_udp_flow *f = NULL;

	run(1);
	for (int i = 0; i < 2; i++) {
		f = begin(ENTRIES - 1, 1);
		run(1);
		assert_true(is_announced(f));
		assert_int_equal(count_announced(), 1);
	}
	lb_udp_set_stage(f, LB_UDP_RESTING);
	lb_udp_table_note(&t.table, ENTRIES - 1);
	run(1);
	assert_int_equal(count_announced(), 0);
}

static void an_entry_that_is_freed_without_a_note_goes_within_a_minute(void **state)
{
	struct lb_udp_flow *f = begin(1000, 1);

	run(1);
	lb_udp_clear(f);
	run(60 * SECOND);
	assert_int_equal(count_announced(), 0);
}

static void all_flows_of_the_start_are_announced_in_slices(void **state)
{
	uint32_t ticks = 1;

	for (uint32_t entry = 0; entry < ENTRIES; entry++)
		begin(entry, 1);
	memset(t.table.changed, 0, (ENTRIES / 64 + 1) * sizeof(uint64_t));
	while (!run(1))
		assert_true(++ticks < SECOND);
	assert_true(ticks > 1);
	for (uint32_t entry = 0; entry < ENTRIES; entry++)
		assert_true(is_announced(&t.table.flows[entry]));
}

/* The newest of the queries replaces the oldest, as with eviction. */
static void flood(uint32_t ticks)
{
	while (ticks--) {
		for (uint32_t i = 0; i < 100000 / SECOND; i++)
			begin(3 + t.clients % (ENTRIES - 3), 1);
		run(1);
	}
}

static void a_flood_of_queries_changes_little_and_delays_no_other_rule(void **state)
{
	struct lb_udp_flow *other, *talker, *held;

	run(1);
	flood(3 * SECOND);
	t.changes = 0;
	flood(SECOND);
	assert_in_range(t.changes, LB_OWN_FLOWS_YOUNG_RATE, 2 * LB_OWN_FLOWS_YOUNG_RATE + 500);

	/* Without time, the rate lets no young flow pass. */
	other = begin(0, 2);
	talker = begin(1, 1);
	held = begin(2, 1);
	lb_announced_hold(t.set, hash_of(held));
	lb_own_flows_follow(t.own, t.now_ms);
	lb_announced_release(t.set);
	lb_announced_settle(t.set);
	assert_true(is_announced(other) && is_announced(held) && !is_announced(talker));
	talker->side[0].datagrams = 3;
	flood(SECOND);
	assert_true(is_announced(talker));
}

static void young_flows_beyond_the_burst_follow_at_their_rate(void **state)
{
	run(1);
	for (uint32_t entry = 0; entry < LB_OWN_FLOWS_YOUNG_BURST + 2000; entry++)
		begin(entry, 1);
	run(2);
	assert_in_range(count_announced(), LB_OWN_FLOWS_YOUNG_BURST, LB_OWN_FLOWS_YOUNG_BURST + 80);
	run(3 * SECOND);
	assert_int_equal(count_announced(), LB_OWN_FLOWS_YOUNG_BURST + 2000);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
	const struct CMUnitTest tests[] = {
		TEST(only_conversations_on_shared_addresses_are_announced),
		TEST(the_next_tick_follows_an_entry_that_is_used_again_or_rests),
		TEST(an_entry_that_is_freed_without_a_note_goes_within_a_minute),
		TEST(all_flows_of_the_start_are_announced_in_slices),
		TEST(a_flood_of_queries_changes_little_and_delays_no_other_rule),
		TEST(young_flows_beyond_the_burst_follow_at_their_rate),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
