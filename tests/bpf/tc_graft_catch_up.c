/* SPDX-License-Identifier: MIT */
/*
 * tc_graft: an entry whose streams have moved on elsewhere catches up with its peers, counts
 * exactly, and is an ordinary entry again. No single forged packet changes it meanwhile.
 */
#include "tcp/table/note.h"

#include "tc_graft.h"

#define WINDOW 50000u
#define GIB    (1ull << 30)

static struct lb_graft_note *note;
static struct lb_graft *g;
static bool ipv6;

static int setup(void **state)
{
	struct lb_nat_side *sides;
	int err = graft_setup(state);

	if (err || !skel)
		return err;
	sides = map_memory(skel->maps.lb_nat_sides, PAIRS * sizeof(*sides));
	if (!sides)
		return -1;
	note = LB_GRAFT_NOTE(&sides[PAIR]);
	return lb_directory_put(bpf_map__fd(skel->maps.lb_nat_side_dir), 0,
				bpf_map__fd(skel->maps.lb_nat_sides));
}

/* Both streams had 1000 bytes when the entry was copied. */
static void inherit(void)
{
	g = pair_open(ipv6, LB_GRAFT_FULL);
	g->accept_ns = 77;
	g->leg[0].came.packets = g->leg[1].came.packets = 2;
	*note = (struct lb_graft_note){.use = 77};
	lb_graft_stale_begin(g, note, 0);
	lb_graft_stale_end(g, note);
}

/* A segment of <leg>'s peer at position <at> of its stream, which has got <has> of the other. */
static struct segment at(uint32_t leg, uint64_t position, uint64_t has, size_t payload)
{
	struct segment s = segment_of(ipv6, leg, payload);

	s.seq = in_of[leg] + (uint32_t)position;
	s.ack = out_of[leg] + (uint32_t)has;
	s.window = WINDOW;
	return s;
}

/* The segment must leave with nothing but the distances added. */
static void say(uint32_t leg, uint64_t position, uint64_t has, size_t payload, uint8_t flags)
{
	struct segment s = at(leg, position, has, payload), next;
	struct frame_bytes in, out, want;

	s.flags |= flags;
	next = forwarded(&s, leg);
	in = build(&s);
	want = build(&next);
	assert_int_equal(run_raw(&in, &out, 0, 1), TC_ACT_REDIRECT);
	assert_frame("segment", &out, &want, 0);
}

static void assert_bytes(uint64_t up, uint64_t down)
{
	assert_int_equal(g->leg[0].bytes, up);
	assert_int_equal(g->leg[1].bytes, down);
	for (unsigned int i = 0; i < 2; i++)
		assert_int_equal(g->leg[i].seq_end, in_of[i] + (uint32_t)g->leg[i].bytes);
}

static void close_both(uint64_t up, uint64_t down)
{
	say(0, up, down, 0, FIN);
	say(1, down, up + 1, 0, FIN);
	say(0, up + 1, down + 1, 0, 0);
	assert_true(lb_graft_has_closed(g));
	assert_true(events_since() > 0);
	assert_bytes(up, down);
}

static void two_bare_acks_make_an_entry_current_up_to_almost_4_gib(void **state)
{
	const uint64_t moved[] = {0, 1, 70000, GIB + 5, 2 * GIB, 3 * GIB + 7, 4 * GIB - (65 << 20)};

	sandbox_required();
	for (unsigned int n = 0; n < 4 * LB_ARRAY_SIZE(moved) * LB_ARRAY_SIZE(moved); n++) {
		uint64_t sent[2] = {1000 + moved[n / 4 % LB_ARRAY_SIZE(moved)],
				    1000 + moved[n / 4 / LB_ARRAY_SIZE(moved)]};
		uint32_t first = n & 1;

		ipv6 = n & 2;
		inherit();
		say(first, sent[first], sent[!first], 0, 0);
		assert_true(lb_graft_is_stale(g));
		assert_bytes(1000, 1000);
		say(!first, sent[!first], sent[first], 0, 0);
		assert_false(lb_graft_lags(g));
		assert_int_equal(g->leg[0].edge, g->leg[0].ack_max + WINDOW);
		assert_int_equal(g->leg[1].edge, g->leg[1].ack_max + WINDOW);
		assert_bytes(sent[0], sent[1]);
		close_both(sent[0], sent[1]);
	}
	ipv6 = false;
}

static void a_stream_is_current_after_one_window(void **state)
{
	sandbox_required();
	for (uint32_t from = 0; from < 2; from++) {
		uint64_t position = 3 * GIB;

		inherit();
		for (; position <= 3 * GIB + WINDOW; position += 1000) {
			assert_true(lb_graft_lags(g));
			say(from, position, 1000, 1000, 0);
			say(!from, 1000, position + 1000, 0, 0);
			assert_false(lb_graft_is_stale(g));
		}
		assert_false(lb_graft_lags(g));
		close_both(from ? 1000 : position, from ? position : 1000);
	}
}

static void bytes_that_waited_behind_a_gap_are_counted(void **state)
{
	sandbox_required();
	inherit();
	say(0, 1000, 500000, 0, 0);
	say(1, 500000, 1000, 1000, 0);
	assert_bytes(1000, 501000);
	/* Beyond the window that the client had, nothing can have passed another node. */
	say(0, 1000, 500000 + WINDOW + 2, 0, 0);
	assert_bytes(1000, 501000);
	say(0, 1000, 540000, 0, 0);
	assert_bytes(1000, 540000);
	assert_int_equal(g->leg[0].edge, out_of[0] + 540000 + WINDOW);
	say(1, 540000, 1000, 0, 0);
	assert_false(lb_graft_lags(g));
	say(0, 1000, 540010, 0, 0);
	close_both(1000, 540000);
}

static void a_fin_is_no_byte(void **state)
{
	sandbox_required();
	/* It comes before the peers agree, and is acknowledged. */
	inherit();
	say(0, 9000, 7000, 100, FIN);
	say(1, 7000, 9101, 0, 0);
	assert_true(g->leg[0].flags & LB_GRAFT_FIN_ACKED);
	assert_false(lb_graft_lags(g));
	assert_bytes(9100, 7000);
	/* The copy has it. */
	inherit();
	g->leg[0].flags |= LB_GRAFT_FIN;
	g->leg[0].fin_end = g->leg[0].seq_end + 1;
	say(1, 2 * GIB, 1001, 0, 0);
	say(0, 1001, 2 * GIB, 0, 0);
	assert_true(g->leg[0].flags & LB_GRAFT_FIN_ACKED);
	assert_bytes(1000, 2 * GIB);
	/* It is acknowledged first, and repeated later. */
	inherit();
	say(1, 7000, 9101, 0, 0);
	say(0, 8000, 7000, 100, 0);
	assert_true(lb_graft_may_hide_fin(g, note, 0));
	say(0, 9000, 7000, 100, FIN);
	assert_false(lb_graft_may_hide_fin(g, note, 0));
	assert_true(g->leg[0].flags & LB_GRAFT_FIN);
	assert_bytes(9100, 7000);
}

static void a_fin_that_only_another_node_saw_shows_at_the_end(void **state)
{
	struct segment reset = at(1, 7001, 0, 0);

	sandbox_required();
	inherit();
	say(0, 9001, 7000, 0, 0);
	say(1, 7000, 9001, 0, 0);
	lb_graft_stale_begin(g, note, 0);
	lb_graft_stale_end(g, note);
	say(0, 9001, 7000, 0, 0);
	say(1, 7000, 9001, 0, FIN);
	say(0, 9001, 7001, 0, 0);
	assert_true(lb_graft_may_hide_fin(g, note, 0));
	reset.flags = RST;
	forward_segment(&reset);
	lb_graft_note_settle(g, note);
	assert_true(lb_graft_has_closed(g));
	assert_bytes(9000, 7000);
}

static void forged_packets_change_nothing(void **state)
{
	const uint8_t flags[] = {ACK, ACK | FIN, RST, ACK | RST};

	sandbox_required();
	srandom(1);
	for (uint32_t leg = 0; leg < 2; leg++) {
		inherit();
		g->leg[leg].ts_shift = 0;
		say(!leg, GIB, GIB, 0, 0);
		for (unsigned int i = 0; i < 2000; i++) {
			struct segment s =
				at(leg, (uint64_t)random() * 2, (uint64_t)random() * 2, i % 3);

			s.flags = flags[i % 4];
			s.window = 0xffff;
			memcpy(s.opt.b, "\1\1\10\12forged!!", s.opt.n = 12);
			forward_segment(&s);
		}
		assert_true(lb_graft_is_stale(g));
		assert_int_equal(g->leg[leg].ts_shift, 0);
		assert_bytes(1000, 1000);
		say(leg, GIB, GIB, 0, 0);
		assert_false(lb_graft_lags(g));
		assert_false((g->leg[0].flags | g->leg[1].flags) & (LB_GRAFT_FIN | LB_GRAFT_RST));
		assert_bytes(GIB, GIB);
	}
}

static void a_reset_counts_with_the_number_that_its_receiver_expects(void **state)
{
	struct segment reset = at(0, 5001, 0, 0);

	sandbox_required();
	inherit();
	say(1, 3 * GIB, 5000, 100, 0);
	reset.flags = RST;
	forward_segment(&reset);
	assert_false(lb_graft_has_ended(g));
	reset.seq--;
	forward_segment(&reset);
	assert_true(g->leg[0].flags & LB_GRAFT_RST);
	lb_graft_note_settle(g, note);
	assert_int_equal(lb_graft_outcome_of(g), LB_GRAFT_RESET_BY_CLIENT);
	assert_bytes(5000, 3 * GIB + 100);
}

static void the_guard_of_a_header_follows_the_streams(void **state)
{
	const struct segment guess = at(0, 3 * GIB, 900000000, 10);

	sandbox_required();
	inherit();
	lb_graft_guard_header(g, out_of[1] - 28, in_of[1]);
	assert_int_equal(send_segment(&guess).code, TC_ACT_SHOT);
	lb_graft_miss_backend(g, note);
	forward_segment(&guess);
	say(1, GIB, 2 * GIB, 100, 0);
	assert_int_equal(send_segment(&guess).code, TC_ACT_SHOT);
	say(0, 2 * GIB, GIB + 100, 10, 0);
	assert_bytes(2 * GIB + 10, GIB + 100);
	assert_int_equal(send_segment(&guess).code, TC_ACT_SHOT);
}

static void a_header_that_has_arrived_since_the_copy_is_no_longer_pending(void **state)
{
	struct lb_nat_side *side = (struct lb_nat_side *)((char *)note - LB_GRAFT_NOTE_AT);
	const struct segment client = at(0, 90000, 80000, 0);

	sandbox_required();
	inherit();
	side->isn = in_of[0] + 1000 - 1;
	side->header = (struct lb_nat_header){.len = 28, .sends = 2};
	g->leg[1].ack_max -= 28;
	g->leg[1].flags |= LB_GRAFT_HEADER_V2 | LB_GRAFT_HEADER_PENDING;
	lb_graft_guard_header(g, out_of[1] + 1000 - 28, in_of[1] + 1000);
	assert_int_equal(send_segment(&client).code, TC_ACT_SHOT);
	say(1, 80000, 90000, 0, 0);
	assert_false(g->leg[1].flags & LB_GRAFT_HEADER_PENDING);
	close_both(90000, 80000);
}

/* What a program of an earlier version does, which knows neither the flags nor the note. */
static void the_windows_of_a_stale_entry_suffice_without_its_flags(void **state)
{
	sandbox_required();
	inherit();
	note->use = 0;
	say(1, 200 << 20, 1000, 100, 0);
	assert_false(lb_graft_lags(g));
	say(0, 1000, (200 << 20) + 100, 0, 0);
	close_both(1000, (200 << 20) + 100);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(two_bare_acks_make_an_entry_current_up_to_almost_4_gib),
		cmocka_unit_test(a_stream_is_current_after_one_window),
		cmocka_unit_test(bytes_that_waited_behind_a_gap_are_counted),
		cmocka_unit_test(a_fin_is_no_byte),
		cmocka_unit_test(a_fin_that_only_another_node_saw_shows_at_the_end),
		cmocka_unit_test(forged_packets_change_nothing),
		cmocka_unit_test(a_reset_counts_with_the_number_that_its_receiver_expects),
		cmocka_unit_test(the_guard_of_a_header_follows_the_streams),
		cmocka_unit_test(a_header_that_has_arrived_since_the_copy_is_no_longer_pending),
		cmocka_unit_test(the_windows_of_a_stale_entry_suffice_without_its_flags),
	};

	return cmocka_run_group_tests(tests, setup, graft_teardown);
}
