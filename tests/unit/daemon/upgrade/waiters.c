/* SPDX-License-Identifier: MIT */
/* Which waiters may move, when a slot changes hands during the survey. */
#include "daemon/upgrade/waiters.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "rule/limits/rule_limit.h"
#include "service/internal.h"
#include "tcp/session/session.h"

#define WAITERS 2u

static void ignore(struct lb_wakeup_queue *wakeups)
{
}

/* The only slot is taken, and the survey does not meet its holder. */
static bool last_waiter_may_move(bool holder_ends)
{
	struct lb_rule_config config = {.max_connections = 1, .timeouts.drain_ms = UINT32_MAX};
	struct lb_rule rule = {.config = &config};
	struct lb_service service = {
		.rules = &rule, .rules_count = 1, .handed_over_ms = lb_clock_ms()};
	LB_AUTO(lb_takeover_waiters_free) struct lb_takeover_waiters *w = NULL;
	struct lb_session sessions[WAITERS];
	struct lb_wakeup_queue wakeups;
	bool may_move;

	lb_wakeup_queue_init(&wakeups, ignore);
	assert_int_equal(lb_rule_limit_new(&rule.limit, &config), 0);
	assert_true(lb_rule_limit_take(rule.limit));
	assert_int_equal(lb_takeover_waiters_new(&w, &service), 0);
	lb_takeover_waiters_begin(w);
	for (unsigned int i = 0; i < WAITERS; i++) {
		struct lb_session *s = &sessions[i];

		*s = (struct lb_session){.awaits_slot = true, .wait_until_ms = UINT64_MAX};
		s->rule = s->served_by = &rule;
		s->waiter = (struct lb_waiter){.client = i, .wakeups = &wakeups};
		assert_int_equal(lb_rule_limit_wait(rule.limit, &s->waiter, WAITERS), 0);
		lb_takeover_waiters_note(w, s, false, true);
	}
	if (holder_ends)
		lb_rule_limit_release(rule.limit);
	lb_takeover_waiters_end(w);
	may_move = lb_takeover_waiters_may_move(w, &sessions[WAITERS - 1]);

	for (unsigned int i = 0; i < WAITERS; i++)
		assert_int_equal(lb_rule_limit_dequeue(rule.limit, &sessions[i].waiter),
				 holder_ends && !i);
	lb_rule_limit_free(&rule.limit);
	lb_wakeup_queue_fini(&wakeups);
	return may_move;
}

static void waiters_follow_a_holder_that_has_moved(void **state)
{
	assert_true(last_waiter_may_move(false));
}

static void waiters_stay_behind_one_that_has_just_got_the_slot(void **state)
{
	assert_false(last_waiter_may_move(true));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(waiters_follow_a_holder_that_has_moved),
		cmocka_unit_test(waiters_stay_behind_one_that_has_just_got_the_slot),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
