/* SPDX-License-Identifier: MIT */
#include "rule/limits/client_key.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "parse_addr.h"

static bool is_one(const char *one, const char *other, uint32_t ipv6_prefix)
{
	struct lb_addr a = addr(one), b = addr(other);
	uint8_t x[16], y[16];

	lb_client_key(&a, ipv6_prefix, x);
	lb_client_key(&b, ipv6_prefix, y);
	return !memcmp(x, y, sizeof(x));
}

static void an_ipv4_address_is_one_whatever_the_prefix(void **state)
{
	assert_true(is_one("192.0.2.1:1", "192.0.2.1:2", 1));
	assert_true(is_one("192.0.2.1:1", "[::ffff:192.0.2.1]:1", 1));
	assert_false(is_one("192.0.2.1:1", "192.0.2.2:1", 1));
	assert_false(is_one("[::ffff:192.0.2.1]:1", "[::ffff:192.0.2.2]:1", 64));
}

static void an_ipv6_prefix_is_one_to_the_bit(void **state)
{
	for (uint32_t bits = 1; bits <= 128; bits++) {
		struct lb_addr one = addr("[2001:db8:1:2:3:4:5:6]:1"), other = one;
		uint8_t *byte = &other.in6.sin6_addr.s6_addr[(bits - 1) / 8], x[16], y[16];

		/* Flip the last bit of the prefix. */
		*byte ^= (uint8_t)(0x80 >> (bits - 1) % 8);
		lb_client_key(&one, bits, x);
		lb_client_key(&other, bits, y);
		assert_memory_not_equal(x, y, sizeof(x));
		lb_client_key(&one, bits - 1, x);
		lb_client_key(&other, bits - 1, y);
		assert_memory_equal(x, y, sizeof(x));
	}
}

static void the_hash_is_that_of_the_client(void **state)
{
	struct lb_addr a = addr("[2001:db8::1]:1"), b = addr("[2001:db8::2]:2"),
		       c = addr("[2001:db8:0:1::1]:1");

	assert_int_equal(lb_client_hash(&a), lb_client_hash(&b));
	assert_int_not_equal(lb_client_hash(&a), lb_client_hash(&c));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(an_ipv4_address_is_one_whatever_the_prefix),
		cmocka_unit_test(an_ipv6_prefix_is_one_to_the_bit),
		cmocka_unit_test(the_hash_is_that_of_the_client),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
