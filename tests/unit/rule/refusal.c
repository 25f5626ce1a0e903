/* SPDX-License-Identifier: MIT */
/* The debug log of refusals is bounded, and one client cannot fill it. */
#include "rule/refusal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/clock.h"
#include "base/log.h"
#include "parse_addr.h"

static enum lb_log_level level = LB_LOG_INFO;
static uint64_t lines;

/* The linker takes these two in place of the real log. */
enum lb_log_level lb_log_get_level(void)
{
	return level;
}

void lb_log(enum lb_log_level its_level, const char *fmt, ...)
{
	lines++;
}

/* Logs 1000 refusals, which <who> has given to so many <clients>. */
static void refuse(const char *who, uint32_t clients)
{
	static const struct lb_rule_config config = {.name = "r"};
	const struct lb_rule rule = {.config = &config, .id = 1};
	struct lb_addr client = addr("10.0.0.0:1");

	for (uint32_t i = 0; i < 1000; i++) {
		client.in4.sin_addr.s_addr = i % clients;
		lb_refusal_log(&rule, &client, who, "banned");
	}
}

static void each_second_has_few_lines_and_one_for_each_client(void **state)
{
	uint64_t begin_ms = lb_clock_ms();

	refuse("the daemon", 2);
	assert_int_equal(lines, 0);
	level = LB_LOG_DEBUG;
	refuse("the daemon", 2);
	assert_in_range(lines, 2, 2 * ((lb_clock_ms() - begin_ms) / 1000 + 1));
	/* Under a rate limit, the daemon refuses a client first, and the kernel from then on. */
	refuse("the kernel", 2);
	assert_in_range(lines, 4, 4 * ((lb_clock_ms() - begin_ms) / 1000 + 1));
	refuse("the daemon", 1000);
	assert_in_range(lines, LB_REFUSALS_PER_SECOND,
			LB_REFUSALS_PER_SECOND * ((lb_clock_ms() - begin_ms) / 1000 + 1));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_second_has_few_lines_and_one_for_each_client),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
