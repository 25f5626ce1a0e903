/* SPDX-License-Identifier: MIT */
/* networks: where addresses are, in a network namespace of the test. */
#include "host/networks.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "network.h"

#define MINUTE 60000000000ull

static uint64_t now_ns;

static struct lb_addr address(const char *text)
{
	struct lb_addr a;

	assert_int_equal(lb_addr_parse_host(strchr(text, ':') ? AF_INET6 : AF_INET, text, &a), 0);
	return a;
}

static enum lb_host_locality locality(const char *text)
{
	const struct lb_addr a = address(text);

	return lb_host_locality_of(&a, now_ns);
}

static bool are_neighbours(const char *peer, const char *other)
{
	const struct lb_addr a = address(peer), b = address(other);
	struct lb_scope network;

	return lb_host_network_of(&a, &network) && lb_network_has(&network, &b);
}

static void addresses_and_local_prefixes_are_here(void **state)
{
	sandbox_required();
	begin();
	sandbox_run("ip route add local 10.7.0.0/16 dev lo;"
		    "ip route add local default dev lo table 100");
	now_ns += MINUTE;
	assert_int_equal(locality("10.9.1.1"), LB_HOST_HERE);
	assert_int_equal(locality("10.7.3.4"), LB_HOST_HERE);
	assert_int_equal(locality("2001:db8:1::1"), LB_HOST_HERE);
	assert_int_equal(locality("10.9.0.255"), LB_HOST_BROADCAST);
	assert_int_equal(locality("10.9.0.2"), LB_HOST_ELSEWHERE);
	assert_int_equal(locality("2001:db8::2"), LB_HOST_ELSEWHERE);
	assert_int_equal(locality("a09:1::"), LB_HOST_ELSEWHERE);
}

static void the_kernel_is_asked_again_only_when_the_copy_is_old(void **state)
{
	sandbox_required();
	begin();
	now_ns += MINUTE;
	assert_int_equal(locality("10.9.0.7"), LB_HOST_ELSEWHERE);
	sandbox_run("ip addr add 10.9.0.7/32 dev wa");
	assert_int_equal(locality("10.9.0.7"), LB_HOST_ELSEWHERE);
	now_ns += MINUTE;
	assert_int_equal(locality("10.9.0.7"), LB_HOST_HERE);
}

static void only_a_route_without_a_gateway_is_a_network(void **state)
{
	sandbox_required();
	begin();
	sandbox_run("ip route add 10.8.0.0/24 via 10.9.0.2; ip route add default dev wb");
	assert_true(are_neighbours("10.9.0.2", "10.9.0.200"));
	assert_true(are_neighbours("2001:db8::2", "2001:db8::ffff:3"));
	assert_false(are_neighbours("10.9.0.2", "10.9.1.2"));
	assert_false(are_neighbours("2001:db8::2", "2001:db8:1::2"));
	assert_false(are_neighbours("10.8.0.2", "10.8.0.3"));
	assert_false(are_neighbours("10.6.0.2", "10.6.0.3"));
	assert_false(are_neighbours("10.9.0.1", "10.9.0.2"));
	assert_false(are_neighbours("2001:db8:7::1", "2001:db8:7::2"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(addresses_and_local_prefixes_are_here),
		cmocka_unit_test(the_kernel_is_asked_again_only_when_the_copy_is_old),
		cmocka_unit_test(only_a_route_without_a_gateway_is_a_network),
	};

	return cmocka_run_group_tests(tests, sandbox_try_network, NULL);
}
