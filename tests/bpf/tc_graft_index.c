/* SPDX-License-Identifier: MIT */
/*
 * tc_graft: the index in front of the hash tables. The tests delete keys behind the program's back,
 * so a packet that is still forwarded has been found by the index. It has one bucket here.
 */
#include "tc_graft.h"

static void delete_keys(bool ipv6)
{
	for (uint32_t leg = 0; leg < 2; leg++) {
		struct end from = peer_of(ipv6, leg), to = us_on(ipv6, leg);
		union key key = key_of(ipv6, &from, &to);

		assert_int_equal(bpf_map_delete_elem(key_fd(ipv6), &key), 0);
	}
}

static struct lb_graft *open_indexed(bool ipv6)
{
	struct lb_graft *g = pair_open(ipv6, LB_GRAFT_FULL);
	const uint32_t zero = 0;

	assert_int_equal(bpf_map_update_elem(bpf_map__fd(skel->maps.lb_graft_index), &zero,
					     &(struct lb_graft_bucket){}, BPF_ANY),
			 0);
	g->owner = LB_GRAFT_KEPT;
	for (uint32_t leg = 0; leg < 2; leg++) {
		struct segment s = segment_of(ipv6, leg, 0);

		forward_segment(&s);
	}
	delete_keys(ipv6);
	return g;
}

static void assert_not_found(const char *name, bool ipv6, uint32_t leg)
{
	struct segment s = segment_of(ipv6, leg, 0);
	struct frame_bytes f = build(&s);

	assert_untouched(name, &f);
}

static void the_second_packet_needs_no_hash_table(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		open_indexed(ipv6);
		for (uint32_t leg = 0; leg < 2; leg++) {
			struct segment s = segment_of(ipv6, leg, 10), want = forwarded(&s, leg);

			assert_becomes("by the index", &s, &want);
		}
	}
}

static void an_entry_without_its_keys_is_not_found(void **state)
{
	sandbox_required();
	for (uint32_t i = 0; i < 4; i++) {
		bool ipv6 = i / 2;
		uint32_t leg = i % 2;

		open_indexed(ipv6)->leg[1].flags |= LB_GRAFT_UNHOOKED;
		assert_not_found("unhooked", ipv6, leg);
		open_indexed(ipv6)->leg[0].flags |= LB_GRAFT_GONE;
		assert_not_found("gone at the client", ipv6, leg);
		open_indexed(ipv6)->leg[1].flags |= LB_GRAFT_GONE;
		assert_not_found("gone at the backend", ipv6, leg);
		open_indexed(ipv6)->owner = LB_GRAFT_SESSION;
		assert_not_found("of a session", ipv6, leg);
		open_indexed(ipv6)->stage = LB_GRAFT_SPLIT;
		assert_not_found("in another stage", ipv6, leg);
	}
}

static void an_entry_that_another_flow_has_now_is_not_found(void **state)
{
	sandbox_required();
	for (uint32_t i = 0; i < 4; i++) {
		bool ipv6 = i / 2;
		uint32_t leg = i % 2;

		for (uint32_t word = 0; word < (ipv6 ? 4u : 1u); word++) {
			open_indexed(ipv6)->leg[!leg].saddr[word] ^= 1;
			assert_not_found("our address", ipv6, leg);
			open_indexed(ipv6)->leg[!leg].daddr[word] ^= 1;
			assert_not_found("the peer's address", ipv6, leg);
		}
		open_indexed(ipv6)->leg[!leg].sport++;
		assert_not_found("our port", ipv6, leg);
		open_indexed(ipv6)->leg[!leg].dport++;
		assert_not_found("the peer's port", ipv6, leg);
		open_indexed(ipv6)->leg[!leg].fixed ^= LB_GRAFT_IPV6;
		assert_not_found("the family", ipv6, leg);
	}
}

static void flows_that_do_not_fit_are_found_all_the_same(void **state)
{
	sandbox_required();
	for (uint16_t i = 0; i < 40 * LB_GRAFT_SLOTS; i++) {
		struct segment s = segment_of(false, 0, 0);
		struct lb_graft *g = pair_open(false, LB_GRAFT_FULL);
		union key key;

		g->owner = LB_GRAFT_KEPT;
		s.from.port += 1 + i % (4 * LB_GRAFT_SLOTS);
		g->leg[1].dport = htons(s.from.port);
		add_key(false, &s.from, &s.to, PAIR * 2);
		forward_segment(&s);
		key = key_of(false, &s.from, &s.to);
		assert_int_equal(bpf_map_delete_elem(key_fd(false), &key), 0);
		forward_segment(&s);
		assert_int_equal(g->leg[0].came.packets, 2);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_second_packet_needs_no_hash_table),
		cmocka_unit_test(an_entry_without_its_keys_is_not_found),
		cmocka_unit_test(an_entry_that_another_flow_has_now_is_not_found),
		cmocka_unit_test(flows_that_do_not_fit_are_found_all_the_same),
	};

	return cmocka_run_group_tests(tests, graft_setup, graft_teardown);
}
