/* SPDX-License-Identifier: MIT */
/* backend_state: the words that all views have for a backend. */
#include "backend/failover/backend_state.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define NOW_MS 100000000u

static void expect(const struct lb_causes_record *r, const char *state, const char *condition,
		   const char *cause, uint64_t since_ms)
{
	struct lb_backend_state s;

	lb_backend_state_of(r, false, NOW_MS, &s);
	assert_string_equal(s.state, state);
	assert_string_equal(s.condition, condition);
	assert_string_equal(s.cause, cause);
	assert_int_equal(s.since_ms, since_ms);
}

static void a_backend_without_trouble_is_up_since_its_last_change(void **state)
{
	const struct lb_causes_record r = {.changed_ms = NOW_MS - 7, .flow = "long ago"};

	expect(&r, "up", "up", "", 7);
}

static void failed_connects_show_in_the_condition_only(void **state)
{
	struct lb_causes_record r = {.since_ms[LB_TROUBLE_FAILING] = NOW_MS - 9, .flow = "refused"};

	expect(&r, "up", "up+failing", "refused", 9);
	r.since_ms[LB_TROUBLE_EJECTED] = NOW_MS - 5;
	expect(&r, "ejected", "ejected", "too many connections failed; the last: refused", 5);
}

static void a_down_backend_tells_how_its_checks_go(void **state)
{
	struct lb_causes_record r = {.since_ms[LB_TROUBLE_DOWN] = NOW_MS - 9, .changed_ms = NOW_MS};

	expect(&r, "down", "down", "no check has passed yet", 9);
	strcpy(r.asked, "status 503 %s");
	expect(&r, "down", "down", "status 503 %s", 9);
	r.recovering = true;
	expect(&r, "down", "down",
	       "checks pass again, but not yet often enough; before: status 503 %s", 9);
}

static void several_troubles_have_a_cause_and_an_age_each(void **state)
{
	const struct lb_causes_record r = {.since_ms = {[LB_TROUBLE_DRAINING] = NOW_MS - 5000,
							[LB_TROUBLE_DOWN] = NOW_MS - 10800000},
					   .asked = "timeout"};

	expect(&r, "draining+down", "draining+down",
	       "draining for 5 s: drained by lbctl; down for 3 h: timeout", 5000);
}

static void the_longest_answer_fits(void **state)
{
	struct lb_causes_record r = {.recovering = true};
	struct lb_backend_state s;

	for (enum lb_trouble t = 0; t <= LB_TROUBLE_FAILING; t++)
		r.since_ms[t] = 1;
	memset(r.asked, 'a', sizeof(r.asked) - 1);
	memset(r.flow, 'f', sizeof(r.flow) - 1);
	lb_backend_state_of(&r, true, NOW_MS, &s);
	assert_string_equal(s.state, "draining+disabled+down+ejected+removed");
	assert_non_null(strstr(s.cause, "drain: true in the configuration"));
	assert_non_null(strstr(s.cause, "removed by lbctl, by a reload or from DNS"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_backend_without_trouble_is_up_since_its_last_change),
		cmocka_unit_test(failed_connects_show_in_the_condition_only),
		cmocka_unit_test(a_down_backend_tells_how_its_checks_go),
		cmocka_unit_test(several_troubles_have_a_cause_and_an_age_each),
		cmocka_unit_test(the_longest_answer_fits),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
