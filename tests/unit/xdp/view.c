/* SPDX-License-Identifier: MIT */
/* The log tells each change of an interface or a pair once. The pairs and the log are fakes. */
#include "xdp/view.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "base/log.h"

static enum lb_xdp_pair_state a_to_b;
static struct lb_xdp_interface list[3];
static struct lb_xdp_view view;
static char logged[1024];

enum lb_xdp_pair_state lb_xdp_pairs_state(const struct lb_xdp_pairs *p, uint32_t in, uint32_t out,
					  const char **why)
{
	*why = "it is so";
	return in == 5 && out == 6 ? a_to_b : LB_XDP_PAIR_UNTRIED;
}

void lb_log(enum lb_log_level level, const char *fmt, ...)
{
	size_t at = strlen(logged);
	va_list args;

	va_start(args, fmt);
	vsnprintf(logged + at, sizeof(logged) - at, fmt, args);
	va_end(args);
	at = strlen(logged);
	snprintf(logged + at, sizeof(logged) - at, "\n");
}

/* Returns what the next view adds to the log. */
static const char *look(enum lb_xdp_pair_state state)
{
	struct lb_xdp_view next;

	a_to_b = state;
	logged[0] = '\0';
	assert_int_equal(lb_xdp_view_build(&next, list, 3, NULL), 0);
	lb_xdp_view_log(&view, &next);
	lb_xdp_view_fini(&view);
	view = next;
	return logged;
}

static int begin(void **state)
{
	list[0] = (struct lb_xdp_interface){.name = "a", .number = 5};
	list[1] = (struct lb_xdp_interface){
		.name = "lo", .number = -1, .why_not_in = "it is loopback"};
	list[2] = (struct lb_xdp_interface){.name = "b", .number = 6};
	look(LB_XDP_PAIR_UNTRIED);
	return 0;
}

static int end(void **state)
{
	lb_xdp_view_fini(&view);
	return 0;
}

static void an_interface_is_logged_when_it_is_new_or_has_changed(void **state)
{
	assert_string_equal(
		logged, "xdp: a uses XDP\nxdp: lo uses TC, as it is loopback\nxdp: b uses XDP\n");
	assert_int_equal(view.pairs_count, 4);
	list[0].generation++;
	assert_string_equal(look(LB_XDP_PAIR_UNTRIED), "");
	strcpy(list[2].why_not_out, "it has tbf");
	assert_string_equal(look(LB_XDP_PAIR_BARRED),
			    "xdp: b uses XDP; packets that leave here take TC, as it has tbf\n");
	assert_string_equal(look(LB_XDP_PAIR_BARRED), "");
}

static void a_trial_that_ends_as_before_is_not_logged(void **state)
{
	assert_string_equal(look(LB_XDP_PAIR_OPEN), "xdp: packets from a to b take XDP\n");
	assert_string_equal(look(LB_XDP_PAIR_UNTRIED), "");
	assert_string_equal(look(LB_XDP_PAIR_OPEN), "");
	assert_non_null(strstr(look(LB_XDP_PAIR_FAILED), "from a to b take TC, as it is so; "));
	assert_string_equal(look(LB_XDP_PAIR_UNTRIED), "");
	assert_string_equal(look(LB_XDP_PAIR_FAILED), "");
	assert_string_equal(look(LB_XDP_PAIR_OPEN), "xdp: packets from a to b take XDP\n");
	assert_string_equal(look(LB_XDP_PAIR_BARRED),
			    "xdp: packets from a to b take TC, as it is so\n");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(
			an_interface_is_logged_when_it_is_new_or_has_changed, begin, end),
		cmocka_unit_test_setup_teardown(a_trial_that_ends_as_before_is_not_logged, begin,
						end),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
