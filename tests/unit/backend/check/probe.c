/* SPDX-License-Identifier: MIT */
/* The backend is a listener on loopback that accepts connections and sends nothing. */
#include "backend/check/probe.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

static char expect[] = "hello";
static const struct lb_health_check_config check = {
	.enabled = true, .timeout_ms = 20, .protocol = LB_HEALTH_CHECK_TCP, .expect = {expect, 5}};

static struct lb_probe probe;
static struct lb_hang_ups hang_ups;
static enum lb_probe_result result;
static char cause[128];
static int silent = -1; /* listening socket of the backend */

static void on_done(struct lb_probe *p, enum lb_probe_result r, const char *why)
{
	result = r;
	snprintf(cause, sizeof(cause), "%s", why ? why : "");
	lb_loop_stop(p->loop);
}

static int setup(void **state)
{
	socklen_t len = sizeof(probe.addr);

	memset(&probe, 0, sizeof(probe));
	probe.config = &check;
	probe.done = on_done;
	lb_probe_init(&probe);
	silent = socket(AF_INET, SOCK_STREAM, 0);
	if (silent < 0 || listen(silent, 8) || getsockname(silent, &probe.addr.sa, &len))
		return -1;
	probe.addr.in4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	if (lb_loop_new(&probe.loop))
		return -1;
	lb_hang_ups_init(&hang_ups, probe.loop);
	probe.hang_ups = &hang_ups;
	return 0;
}

static int teardown(void **state)
{
	lb_probe_stop(&probe);
	lb_hang_ups_fini(&hang_ups);
	lb_loop_free(probe.loop);
	close(silent);
	return 0;
}

static void a_silent_backend_is_bad_when_the_time_is_over(void **state)
{
	lb_probe_start(&probe);
	assert_int_equal(lb_loop_run(probe.loop), 0);
	assert_int_equal(result, LB_PROBE_BAD);
	assert_string_equal(cause, "no answer in 20 ms");
}

static void the_limit_for_the_answer_follows_that_for_the_connect(void **state)
{
	struct lb_health_check_config patient = check;

	patient.connect_timeout_ms = 3600000;
	probe.config = &patient;
	a_silent_backend_is_bad_when_the_time_is_over(state);
	probe.config = &check;
}

/* No socket can be created for AF_UNSPEC, so the first check cannot even start. */
static void a_check_after_a_stopped_one_reports_its_own_error(void **state)
{
	struct lb_addr addr = probe.addr;

	probe.addr.sa.sa_family = AF_UNSPEC;
	lb_probe_start(&probe);
	lb_probe_stop(&probe);
	probe.addr = addr;
	lb_probe_start(&probe);
	assert_int_equal(lb_loop_run(probe.loop), 0);
	assert_int_equal(result, LB_PROBE_BAD);
	assert_string_equal(cause, "no answer in 20 ms");
}

static void a_check_that_cannot_begin_says_why(void **state)
{
	probe.addr.sa.sa_family = AF_UNSPEC;
	for (int i = 0; i < 2; i++) {
		*cause = '\0';
		lb_probe_start(&probe);
		assert_string_equal(cause, "");
		assert_int_equal(lb_loop_run(probe.loop), 0);
		assert_int_equal(result, LB_PROBE_BAD);
		assert_string_equal(cause, "connect: Address family not supported by protocol");
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(a_silent_backend_is_bad_when_the_time_is_over,
						setup, teardown),
		cmocka_unit_test_setup_teardown(
			the_limit_for_the_answer_follows_that_for_the_connect, setup, teardown),
		cmocka_unit_test_setup_teardown(a_check_after_a_stopped_one_reports_its_own_error,
						setup, teardown),
		cmocka_unit_test_setup_teardown(a_check_that_cannot_begin_says_why, setup,
						teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
