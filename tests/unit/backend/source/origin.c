/* SPDX-License-Identifier: MIT */
/* origin: which address a connection leaves from. The host is a fake with the network 10.1/16. */
#include "backend/source/origin.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "backend/pool.h"
#include "backend/source/source.h"
#include "host/networks.h"

#define SECOND 1000000000ull

static struct lb_sources alone = {.client = true}, with_own = {.client = true, .count = 1}, plain;
static struct lb_backend b;
static unsigned int asked;

static uint32_t number_of(const struct lb_addr *a)
{
	return a->sa.sa_family == AF_INET ? ntohl(a->in4.sin_addr.s_addr) : 0;
}

enum lb_host_locality lb_host_locality_of(const struct lb_addr *addr, uint64_t now_ns)
{
	if (number_of(addr) == 0x0a01ffff)
		return LB_HOST_BROADCAST;
	return number_of(addr) == 0x0a010001 ? LB_HOST_HERE : LB_HOST_ELSEWHERE;
}

bool lb_host_network_of(const struct lb_addr *peer, struct lb_scope *ret)
{
	asked++;
	*ret = (struct lb_scope){.family = number_of(peer) >> 16 == 0x0a01 ? AF_INET : 0};
	return ret->family;
}

bool lb_network_has(const struct lb_scope *network, const struct lb_addr *addr)
{
	return network->family && number_of(addr) >> 16 == 0x0a01;
}

static struct lb_origin origin(const char *text)
{
	struct lb_addr a;

	assert_int_equal(lb_addr_parse(text, &a), 0);
	return lb_origin_of(&a, SECOND);
}

static void make_backend(const char *text, struct lb_sources *sources)
{
	b = (struct lb_backend){.sources = sources, .network.lock = PTHREAD_MUTEX_INITIALIZER};
	assert_int_equal(lb_addr_parse(text, &b.addr), 0);
}

static void each_kind_of_client_gets_the_address_of_the_table(void **state)
{
	static const struct {
		const char *client, *backend;
		enum lb_origin_choice alone, with_own;
	} rows[] = {
		{"192.0.2.1:5", "10.1.0.2:80", LB_FROM_CLIENT, LB_FROM_CLIENT},
		{"[::ffff:192.0.2.1]:5", "10.1.0.2:80", LB_FROM_CLIENT, LB_FROM_CLIENT},
		{"[2001:db8::1]:5", "[fd00::2]:80", LB_FROM_CLIENT, LB_FROM_CLIENT},
		{"10.1.0.3:5", "10.2.0.2:80", LB_FROM_CLIENT, LB_FROM_CLIENT},
		{"10.1.0.3:5", "10.1.0.2:80", LB_FROM_CLIENT, LB_FROM_OWN},
		{"127.0.0.9:5", "10.1.0.2:80", LB_FROM_OWN, LB_FROM_OWN},
		{"[::1]:5", "10.1.0.2:80", LB_FROM_OWN, LB_FROM_OWN},
		{"10.1.0.1:5", "[fd00::2]:80", LB_FROM_OWN, LB_FROM_OWN},
		{"[2001:db8::1]:5", "10.1.0.2:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"192.0.2.1:5", "[fd00::2]:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"10.2.0.2:5", "10.2.0.2:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"0.0.0.0:5", "10.1.0.2:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"224.0.0.1:5", "10.1.0.2:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"169.254.7.7:5", "10.1.0.2:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"255.255.255.255:5", "10.1.0.2:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"10.1.255.255:5", "10.1.0.2:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"[::]:5", "[fd00::2]:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"[ff02::1]:5", "[fd00::2]:80", LB_FROM_NOWHERE, LB_FROM_OWN},
		{"[fe80::1%1]:5", "[fd00::2]:80", LB_FROM_NOWHERE, LB_FROM_OWN},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(*rows); i++) {
		const struct lb_origin o = origin(rows[i].client);

		make_backend(rows[i].backend, &alone);
		assert_int_equal(lb_origin_choose(&o, &b, SECOND), rows[i].alone);
		make_backend(rows[i].backend, &with_own);
		assert_int_equal(lb_origin_choose(&o, &b, SECOND), rows[i].with_own);
		make_backend(rows[i].backend, &plain);
		assert_int_equal(lb_origin_choose(&o, &b, SECOND), LB_FROM_OWN);
	}
}

static void the_loopback_address_of_another_host_is_not_ours(void **state)
{
	const struct lb_origin near = origin("10.1.0.1:5"), far = origin("192.0.2.1:5");
	struct lb_origin o = origin("127.0.0.1:5");

	make_backend("10.1.0.2:80", &alone);
	lb_origin_named_by(&o, &near);
	assert_int_equal(lb_origin_choose(&o, &b, SECOND), LB_FROM_OWN);
	lb_origin_named_by(&o, &far);
	assert_int_equal(lb_origin_choose(&o, &b, SECOND), LB_FROM_NOWHERE);
}

static void the_routes_are_asked_once_a_second(void **state)
{
	const struct lb_origin o = origin("10.1.0.3:5");

	make_backend("10.1.0.2:80", &with_own);
	asked = 0;
	for (uint64_t ns = SECOND; ns < 3 * SECOND; ns += SECOND / 100)
		assert_int_equal(lb_origin_choose(&o, &b, ns), LB_FROM_OWN);
	assert_int_equal(asked, 2);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_kind_of_client_gets_the_address_of_the_table),
		cmocka_unit_test(the_loopback_address_of_another_host_is_not_ours),
		cmocka_unit_test(the_routes_are_asked_once_a_second),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
