/* SPDX-License-Identifier: MIT */
/* The address of a syslog server: what is one, what it means, and what is refused. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "config/syslog.h"

static void the_port_is_514_unless_given(void **state)
{
	struct lb_syslog_server s;

	assert_null(lb_config_syslog_parse("udp://logs.invalid", &s));
	assert_true(!s.tcp && s.port == 514 && !s.addr.sa.sa_family);
	assert_string_equal(s.host, "logs.invalid");
	assert_null(lb_config_syslog_parse("TCP://[::1]", &s));
	assert_true(s.tcp && lb_addr_port(&s.addr) == 514 && s.addr.sa.sa_family == AF_INET6);
	assert_null(lb_config_syslog_parse("tcp://192.0.2.1:601", &s));
	assert_true(s.tcp && lb_addr_port(&s.addr) == 601 && s.addr.sa.sa_family == AF_INET);
}

static void a_malformed_address_is_refused_and_is_no_file(void **state)
{
	static const char *const bad[] = {
		"tls://logs", "udp:logs",     "udp://",          "udp://:514",
		"udp://::1",  "tcp://[::1]x", "udp://a:0",       "udp://a:65536",
		"udp://a..b", "udp://a/b",    "udp://300.1.1.1", "udp://0.0.0.0",
	};
	struct lb_syslog_server s;

	for (size_t i = 0; i < LB_ARRAY_SIZE(bad); i++) {
		assert_true(lb_config_is_syslog_server(bad[i]));
		assert_non_null(lb_config_syslog_parse(bad[i], &s));
	}
	assert_false(lb_config_is_syslog_server("./udp://a"));
	assert_false(lb_config_is_syslog_server("udp.log"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_port_is_514_unless_given),
		cmocka_unit_test(a_malformed_address_is_refused_and_is_no_file),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
