/* SPDX-License-Identifier: MIT */
/* When a pair of interfaces is opened, doubted and given up. */
#include "xdp/trial.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static struct lb_xdp_trial t;
static uint64_t now_ms;

static int set_up(void **state)
{
	t = (struct lb_xdp_trial){};
	now_ms = 1000000;
	return 0;
}

static void wait_ms(uint64_t ms)
{
	now_ms += ms;
	lb_xdp_trial_advance(&t, now_ms);
}

/* <count> samples are taken at once, and have their result after <ms>. */
static void together(unsigned int count, enum lb_xdp_kind kind, enum lb_xdp_sample_result result,
		     int32_t ms)
{
	now_ms += (uint64_t)ms;
	while (count--)
		lb_xdp_trial_note(&t, kind, result, ms, now_ms);
	wait_ms(0);
}

static void in_a_row(unsigned int count, enum lb_xdp_kind kind, enum lb_xdp_sample_result result)
{
	while (count--)
		together(1, kind, result, 400);
}

static void open_by_tcp(void)
{
	together(1, LB_XDP_DATA, LB_XDP_ARRIVED, 10);
	assert_int_equal(t.phase, LB_XDP_OPEN);
}

/* Waits until the trial takes samples of <kind> again. Returns the seconds. */
static unsigned int pause_s(enum lb_xdp_kind kind)
{
	unsigned int s = 0;

	for (; s < 9999 && (t.phase != LB_XDP_TRYING || !lb_xdp_trial_slots(&t, kind, now_ms)); s++)
		wait_ms(1000);
	return s;
}

static void a_dead_peer_neither_opens_nor_fails_a_pair(void **state)
{
	in_a_row(100, LB_XDP_DATA, LB_XDP_OVERDUE);
	in_a_row(100, LB_XDP_DATA, LB_XDP_UNANSWERED);
	in_a_row(100, LB_XDP_ACKS, LB_XDP_UNKNOWN);
	assert_int_equal(t.phase, LB_XDP_TRYING);
	open_by_tcp();
}

static void one_outage_is_one_loss(void **state)
{
	together(LB_XDP_SLOTS, LB_XDP_DATA, LB_XDP_LOST, 600);
	lb_xdp_trial_note(&t, LB_XDP_DATA, LB_XDP_LOST, 800, now_ms += 200);
	assert_int_equal(t.losses, 1);
	assert_int_equal(lb_xdp_trial_slots(&t, LB_XDP_DATA, now_ms), 1);
	open_by_tcp();
}

static void a_pair_that_has_failed_loses_one_sample_ever_more_rarely(void **state)
{
	static const unsigned int pauses_s[] = {8, 16, 32, 64, 128, 256, 512, 512, 512};

	in_a_row(2, LB_XDP_DATA, LB_XDP_LOST);
	assert_false(t.failed);
	for (size_t i = 0; i < sizeof(pauses_s) / sizeof(*pauses_s); i++) {
		in_a_row(1, LB_XDP_DATA, LB_XDP_LOST);
		assert_int_equal(pause_s(LB_XDP_DATA), pauses_s[i]);
		assert_true(t.failed);
		assert_int_equal(lb_xdp_trial_slots(&t, LB_XDP_DATA, now_ms), 1);
	}
	open_by_tcp();
	assert_false(t.failed);
}

static void only_a_long_success_shortens_the_pauses(void **state)
{
	in_a_row(3, LB_XDP_DATA, LB_XDP_REFUSED);
	assert_int_equal(pause_s(LB_XDP_DATA), 8);
	open_by_tcp();
	in_a_row(4, LB_XDP_DATA, LB_XDP_REFUSED);
	assert_int_equal(pause_s(LB_XDP_DATA), 16);
	open_by_tcp();
	wait_ms(60000);
	in_a_row(4, LB_XDP_DATA, LB_XDP_REFUSED);
	assert_int_equal(pause_s(LB_XDP_DATA), 8);
}

static void a_driver_that_refuses_only_some_frames_fails_its_pair(void **state)
{
	for (int i = 0; i < 3; i++) {
		assert_false(t.failed);
		open_by_tcp();
		in_a_row(1, LB_XDP_DATAGRAM, LB_XDP_REFUSED);
	}
	for (unsigned int s = 8; s <= 512; s *= 2) {
		assert_true(t.failed);
		assert_int_equal(t.cause, LB_XDP_REFUSED);
		assert_int_equal(pause_s(LB_XDP_DATA), s);
		open_by_tcp();
		in_a_row(1, LB_XDP_DATA, LB_XDP_REFUSED);
	}
}

static void rare_refusals_fail_no_pair(void **state)
{
	for (int i = 0; i < 10; i++) {
		open_by_tcp();
		wait_ms(60000);
		in_a_row(1, LB_XDP_DATA, LB_XDP_REFUSED);
		assert_int_equal(t.phase, LB_XDP_TRYING);
	}
}

static void an_open_pair_rests_after_a_proof_and_stays_open_while_idle(void **state)
{
	open_by_tcp();
	open_by_tcp();
	assert_false(lb_xdp_trial_watches(&t, now_ms));
	wait_ms(86400000);
	assert_true(lb_xdp_trial_watches(&t, now_ms));
}

static void overdue_data_is_outweighed_only_by_tcp(void **state)
{
	open_by_tcp();
	lb_xdp_trial_note(&t, LB_XDP_DATA, LB_XDP_OVERDUE, 400, now_ms);
	together(1, LB_XDP_ACKS, LB_XDP_ARRIVED, 0);
	assert_int_equal(t.phase, LB_XDP_OPEN);
	lb_xdp_trial_note(&t, LB_XDP_DATA, LB_XDP_OVERDUE, 400, now_ms);
	together(1, LB_XDP_DATAGRAM, LB_XDP_ARRIVED, 0);
	assert_int_equal(t.phase, LB_XDP_TRYING);
	assert_false(t.failed);
}

static void lost_acknowledgements_close_a_pair_unless_others_arrive(void **state)
{
	open_by_tcp();
	in_a_row(1, LB_XDP_ACKS, LB_XDP_LOST);
	open_by_tcp();
	wait_ms(1000);
	in_a_row(1, LB_XDP_ACKS, LB_XDP_LOST);
	assert_int_equal(t.phase, LB_XDP_OPEN);
	wait_ms(200);
	assert_int_equal(t.phase, LB_XDP_TRYING);
}

static void the_last_packets_of_an_exchange_close_no_pair(void **state)
{
	open_by_tcp();
	for (int i = 0; i < 10; i++) {
		together(LB_XDP_SLOTS, LB_XDP_DATAGRAM, LB_XDP_UNANSWERED, 400);
		assert_int_equal(t.phase, LB_XDP_OPEN);
		in_a_row(1, LB_XDP_DATAGRAM, LB_XDP_ARRIVED);
	}
	in_a_row(2, LB_XDP_DATAGRAM, LB_XDP_UNANSWERED);
	assert_int_equal(t.phase, LB_XDP_TRYING);
}

static void datagrams_without_answers_pause_only_datagrams(void **state)
{
	for (unsigned int s = 1; s <= 8; s *= 2) {
		in_a_row(4, LB_XDP_DATAGRAM, LB_XDP_UNANSWERED);
		assert_int_equal(pause_s(LB_XDP_DATA), 0);
		assert_int_equal(pause_s(LB_XDP_DATAGRAM), s);
	}
	assert_false(t.failed);
}

static void datagrams_that_mislead_open_a_pair_ever_more_rarely(void **state)
{
	for (unsigned int s = 1; s <= 8; s *= 2) {
		in_a_row(2, LB_XDP_DATAGRAM, LB_XDP_ARRIVED);
		assert_int_equal(t.phase, LB_XDP_TRYING);
		in_a_row(1, LB_XDP_DATAGRAM, LB_XDP_ARRIVED);
		assert_int_equal(t.phase, LB_XDP_OPEN);
		in_a_row(2, LB_XDP_DATAGRAM, LB_XDP_UNANSWERED);
		assert_int_equal(pause_s(LB_XDP_DATAGRAM), s);
	}
}

static void datagrams_overrule_a_refusal_but_not_what_tcp_has_lost(void **state)
{
	in_a_row(3, LB_XDP_DATA, LB_XDP_LOST);
	pause_s(LB_XDP_DATAGRAM);
	in_a_row(9, LB_XDP_DATAGRAM, LB_XDP_ARRIVED);
	assert_int_equal(t.phase, LB_XDP_TRYING);
	in_a_row(1, LB_XDP_DATA, LB_XDP_REFUSED);
	pause_s(LB_XDP_DATAGRAM);
	in_a_row(3, LB_XDP_DATAGRAM, LB_XDP_ARRIVED);
	assert_int_equal(t.phase, LB_XDP_OPEN);
}

#define TEST(name) cmocka_unit_test_setup(name, set_up)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_dead_peer_neither_opens_nor_fails_a_pair),
		TEST(one_outage_is_one_loss),
		TEST(a_pair_that_has_failed_loses_one_sample_ever_more_rarely),
		TEST(only_a_long_success_shortens_the_pauses),
		TEST(a_driver_that_refuses_only_some_frames_fails_its_pair),
		TEST(rare_refusals_fail_no_pair),
		TEST(an_open_pair_rests_after_a_proof_and_stays_open_while_idle),
		TEST(overdue_data_is_outweighed_only_by_tcp),
		TEST(lost_acknowledgements_close_a_pair_unless_others_arrive),
		TEST(the_last_packets_of_an_exchange_close_no_pair),
		TEST(datagrams_without_answers_pause_only_datagrams),
		TEST(datagrams_that_mislead_open_a_pair_ever_more_rarely),
		TEST(datagrams_overrule_a_refusal_but_not_what_tcp_has_lost),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
