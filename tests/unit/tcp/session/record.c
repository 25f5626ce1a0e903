/* SPDX-License-Identifier: MIT */
#include "tcp/session/record.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "tcp/session/session.h"

struct fixture {
	struct lb_flow_env env;
	struct lb_counters counters[1];
	struct lb_rule_config config;
	struct lb_backend_config backend_config;
	struct lb_rule rule;
	struct lb_backend backend;
	struct lb_session session;
};

static struct fixture fx;

static int setup(void **state)
{
	struct lb_session *s = &fx.session;

	memset(&fx, 0, sizeof(fx));
	assert_int_equal(lb_loop_new(&fx.env.carrier.loop), 0);
	fx.env.account.loop = fx.env.carrier.loop;
	fx.env.account.counters = fx.counters;
	fx.config.name = (char *)"web";
	fx.backend_config.addr = (char *)"10.0.0.1:80";
	fx.rule.config = &fx.config;
	fx.backend.config = &fx.backend_config;
	s->env = &fx.env;
	s->rule = s->served_by = &fx.rule;
	s->backend = &fx.backend;
	s->tries = 1;
	s->accept_ns = s->try_ns = lb_loop_now_ns(fx.env.carrier.loop);
	s->connected_ns = s->try_ns + 2500000;
	assert_int_equal(lb_addr_parse("192.0.2.1:4711", &s->client), 0);
	lb_carrier_init(&s->pair, &fx.env.carrier, LB_ACCELERATION_RELAY);
	return 0;
}

static int teardown(void **state)
{
	lb_loop_free(fx.env.carrier.loop);
	return 0;
}

static char written[LB_FLOW_LINE_MAX];

static void keep_line(struct lb_account *a, const char *line, size_t len)
{
	assert_true(len < sizeof(written));
	memcpy(written, line, len);
	written[len] = '\0';
}

static void a_session_writes_the_line_of_its_flow(void **state)
{
	fx.env.account.log_line = keep_line;
	fx.session.carrying = true;
	fx.session.closed = true;
	fx.session.pair.dir[0].bytes = 78;
	fx.session.pair.dir[1].bytes = 153;
	lb_session_record_end(&fx.session, LB_REASON_IDLE);
	assert_non_null(strstr(written,
			       " rule=web client=192.0.2.1:4711 backend=10.0.0.1:80 "
			       "carrier=relay why=configured reason=idle up=78 down=153 "));
	assert_non_null(strstr(written, " connect_ms=2.5 first_byte_ms=- tries=1"));
}

static void a_flow_that_never_connected_says_so(void **state)
{
	fx.env.account.log_line = keep_line;
	fx.session.backend = NULL;
	fx.session.connected_ns = 0;
	lb_session_record_end(&fx.session, LB_REASON_CONNECT_FAILED);
	assert_non_null(strstr(written, " backend=- carrier=- why=- reason=connect_failed "));
	assert_non_null(strstr(written, " connect_ms=- "));
}

static void bytes_are_counted_once_however_often_they_are_asked_for(void **state)
{
	struct lb_session *s = &fx.session;

	s->carrying = true;
	s->pair.dir[0].bytes = 100;
	lb_session_count_bytes(s);
	lb_session_count_bytes(s);
	s->pair.dir[0].bytes = 150;
	s->pair.dir[1].bytes = 7;
	s->closed = true;
	lb_session_record_end(s, LB_REASON_IDLE);
	assert_int_equal(fx.counters[0].bytes[0], 150);
	assert_int_equal(fx.counters[0].bytes[1], 7);
	assert_int_equal(fx.counters[0].carrier_bytes[LB_CARRIER_RELAY], 157);
	assert_int_equal(fx.counters[0].ends[LB_REASON_IDLE], 1);
	assert_int_equal(fx.counters[0].flows[LB_CARRIER_RELAY], 1);
	assert_int_equal(fx.counters[0].whys[LB_WHY_CONFIGURED], 1);
}

/* The pair reports the time of the first byte, whatever its carrier is. */
static void the_first_byte_is_counted_once_when_it_has_come(void **state)
{
	struct lb_session *s = &fx.session;

	fx.env.account.log_line = keep_line;
	s->carrying = true;
	lb_session_count_bytes(s);
	assert_int_equal(fx.counters[0].first_byte_sum_us, 0);
	s->pair.first_ns = s->connected_ns + 7000000;
	lb_session_count_bytes(s);
	lb_session_count_bytes(s);
	s->closed = true;
	lb_session_record_end(s, LB_REASON_DONE);
	assert_int_equal(fx.counters[0].first_bytes[4], 1);
	assert_int_equal(fx.counters[0].first_byte_sum_us, 7000);
	assert_non_null(strstr(written, " first_byte_ms=7.0 "));
}

static void a_backend_that_says_nothing_has_no_first_byte(void **state)
{
	struct lb_session *s = &fx.session;

	fx.env.account.log_line = keep_line;
	s->carrying = true;
	s->pair.dir[0].bytes = 100;
	s->closed = true;
	lb_session_record_end(s, LB_REASON_IDLE);
	for (int i = 0; i <= LB_FIRST_BYTE_BUCKETS; i++)
		assert_int_equal(fx.counters[0].first_bytes[i], 0);
	assert_non_null(strstr(written, " first_byte_ms=- "));
}

/*
 * The event loop's time stands still during an iteration. So the first byte may seem to arrive
 * before the connection was established.
 */
static void a_first_byte_before_the_connect_took_no_time(void **state)
{
	struct lb_session *s = &fx.session;

	s->carrying = true;
	s->pair.first_ns = s->connected_ns - 1;
	lb_session_count_bytes(s);
	assert_int_equal(fx.counters[0].first_bytes[0], 1);
	assert_int_equal(fx.counters[0].first_byte_sum_us, 0);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(a_session_writes_the_line_of_its_flow),
		TEST(a_flow_that_never_connected_says_so),
		TEST(bytes_are_counted_once_however_often_they_are_asked_for),
		TEST(the_first_byte_is_counted_once_when_it_has_come),
		TEST(a_backend_that_says_nothing_has_no_first_byte),
		TEST(a_first_byte_before_the_connect_took_no_time),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
