/* SPDX-License-Identifier: MIT */
/* Every pair of a state of the process and an event, and what holds for any order of events. */
#include "service/process.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define ROW(role, stop, event, next_role, next_stop, actions)               \
	{                                                                   \
		{LB_ROLE_##role, LB_STOP_##stop}, LB_ON_##event,            \
		{                                                           \
			{LB_ROLE_##next_role, LB_STOP_##next_stop}, actions \
		}                                                           \
	}

/* HALTED ends each state. All other pairs that are missing here change nothing. */
static const struct row {
	struct lb_process now;
	enum lb_process_event event;
	struct lb_process_step step;
} rows[] = {
	ROW(STARTING, NONE, TAKE_OVER, TAKING_OVER, NONE, 0),
	ROW(STARTING, NONE, UP, OWNER, NONE, 0),
	ROW(TAKING_OVER, NONE, COMMIT, COMMITTED, NONE, 0),
	ROW(COMMITTED, NONE, UP, OWNER, NONE, 0),
	ROW(OWNER, NONE, FREEZE, FROZEN, NONE, LB_DO_RELEASE),
	ROW(FROZEN, NONE, THAW, OWNER, NONE, LB_DO_RECLAIM),
	ROW(FROZEN, NONE, HAND_OVER, FORMER, NONE, LB_DO_TIME_UPGRADE),
	ROW(OWNER, ANNOUNCED, FREEZE, FROZEN, ANNOUNCED, LB_DO_RELEASE),
	ROW(FROZEN, ANNOUNCED, THAW, OWNER, ANNOUNCED, LB_DO_RECLAIM),
	ROW(FROZEN, ANNOUNCED, HAND_OVER, FORMER, ANNOUNCED, LB_DO_TIME_UPGRADE),
	ROW(OWNER, WITHDRAWING, FREEZE, FROZEN, WITHDRAWING, LB_DO_RELEASE),
	ROW(FROZEN, WITHDRAWING, THAW, OWNER, WITHDRAWING, LB_DO_RECLAIM),
	ROW(FROZEN, WITHDRAWING, HAND_OVER, FORMER, WITHDRAWING, LB_DO_TIME_UPGRADE),
	ROW(OWNER, DRAINING, FREEZE, FROZEN, DRAINING, LB_DO_RELEASE),
	ROW(FROZEN, DRAINING, THAW, OWNER, DRAINING, LB_DO_RECLAIM),
	ROW(FROZEN, DRAINING, HAND_OVER, FORMER, DRAINING, LB_DO_TIME_UPGRADE),
	ROW(OWNER, NONE, ANNOUNCE, OWNER, ANNOUNCED, LB_DO_VACATE),
	ROW(OWNER, NONE, WITHDRAW, OWNER, WITHDRAWING, LB_DO_TIME_STOP | LB_DO_WITHDRAW),
	ROW(OWNER, NONE, DRAIN, OWNER, DRAINING, LB_DO_TIME_STOP | LB_DO_DRAIN),
	ROW(OWNER, ANNOUNCED, WITHDRAW, OWNER, WITHDRAWING, LB_DO_TIME_STOP | LB_DO_WITHDRAW),
	ROW(OWNER, ANNOUNCED, DRAIN, OWNER, DRAINING, LB_DO_TIME_STOP | LB_DO_DRAIN),
	ROW(OWNER, WITHDRAWING, DRAIN, OWNER, DRAINING, LB_DO_DRAIN),
	ROW(FROZEN, NONE, ANNOUNCE, FROZEN, ANNOUNCED, LB_DO_VACATE),
	ROW(FROZEN, NONE, WITHDRAW, FROZEN, WITHDRAWING, LB_DO_TIME_STOP | LB_DO_WITHDRAW),
	ROW(FROZEN, NONE, DRAIN, FROZEN, DRAINING, LB_DO_TIME_STOP | LB_DO_DRAIN),
	ROW(FROZEN, ANNOUNCED, WITHDRAW, FROZEN, WITHDRAWING, LB_DO_TIME_STOP | LB_DO_WITHDRAW),
	ROW(FROZEN, ANNOUNCED, DRAIN, FROZEN, DRAINING, LB_DO_TIME_STOP | LB_DO_DRAIN),
	ROW(FROZEN, WITHDRAWING, DRAIN, FROZEN, DRAINING, LB_DO_DRAIN),
	ROW(OWNER, NONE, QUIT, OWNER, DRAINING, LB_DO_QUIT),
	ROW(OWNER, ANNOUNCED, QUIT, OWNER, DRAINING, LB_DO_QUIT),
	ROW(OWNER, WITHDRAWING, QUIT, OWNER, DRAINING, LB_DO_QUIT),
	ROW(FORMER, NONE, ANNOUNCE, FORMER, ANNOUNCED, 0),
	ROW(FORMER, NONE, DRAIN, FORMER, DRAINING, LB_DO_TIME_STOP),
	ROW(FORMER, ANNOUNCED, DRAIN, FORMER, DRAINING, LB_DO_TIME_STOP),
	ROW(FORMER, WITHDRAWING, DRAIN, FORMER, DRAINING, 0),
};

static bool same(struct lb_process a, struct lb_process b)
{
	return a.role == b.role && a.stop == b.stop;
}

static struct lb_process_step expected(struct lb_process now, enum lb_process_event event)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++)
		if (same(rows[i].now, now) && rows[i].event == event)
			return rows[i].step;
	if (event == LB_ON_HALTED)
		now.stop = LB_STOP_HALTED;
	return (struct lb_process_step){now};
}

/* Tries each event in <now> and in all states that follow. Returns the number of new states. */
static unsigned int try_pairs(struct lb_process now)
{
	static bool seen[LB_ROLE_FORMER + 1][LB_STOP_HALTED + 1];
	unsigned int states = 1;

	if (seen[now.role][now.stop])
		return 0;
	seen[now.role][now.stop] = true;
	for (enum lb_process_event e = 0; e < LB_ON_MAX_; e++) {
		struct lb_process_step got = lb_process_step(now, e), want = expected(now, e);

		if (!same(got.next, want.next) || got.actions != want.actions)
			fail_msg("role %d, stop %d, event %d: role %d, stop %d, actions %#x",
				 now.role, now.stop, e, got.next.role, got.next.stop, got.actions);
		states += try_pairs(got.next);
	}
	return states;
}

static void each_pair_of_state_and_event_has_its_result(void **state)
{
	/* The three roles of a start can only halt. The others meet all five steps of a stop. */
	assert_int_equal(try_pairs((struct lb_process){}), 3 * 2 + 3 * 5);
}

/* <done>: the actions so far. A reclaim cancels its release. */
static void try_orders(struct lb_process now, unsigned int done, unsigned int depth)
{
	assert_int_equal(!!(done & LB_DO_RELEASE), now.role >= LB_ROLE_FROZEN);
	assert_false(done & LB_DO_DRAIN && done & LB_DO_QUIT);
	if (done & (LB_DO_DRAIN | LB_DO_WITHDRAW))
		assert_true(done & LB_DO_TIME_STOP);
	for (enum lb_process_event e = 0; depth && e < LB_ON_MAX_; e++) {
		struct lb_process_step s = lb_process_step(now, e);

		assert_false(s.actions & done);
		assert_true(s.next.stop >= now.stop);
		if (!same(s.next, now))
			try_orders(s.next,
				   s.actions & LB_DO_RECLAIM ? done & ~LB_DO_RELEASE
							     : done | s.actions,
				   depth - 1);
	}
}

static void no_order_of_events_repeats_an_action_or_undoes_a_stop(void **state)
{
	try_orders((struct lb_process){}, 0, 14);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_pair_of_state_and_event_has_its_result),
		cmocka_unit_test(no_order_of_events_repeats_an_action_or_undoes_a_stop),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
