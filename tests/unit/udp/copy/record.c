/* SPDX-License-Identifier: MIT */
/* The format of a UDP flow's copy. Other versions read it, so one test has its very bytes. */
#include "udp/copy/record.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "udp/table/table.h"

static struct lb_udp_key key_of(const char *peer, const char *own)
{
	struct lb_addr addr[2];

	assert_int_equal(lb_addr_parse(peer, &addr[0]), 0);
	assert_int_equal(lb_addr_parse(own, &addr[1]), 0);
	return lb_udp_key_of(&addr[0], &addr[1]);
}

static struct lb_udp_record example(void)
{
	return (struct lb_udp_record){
		.key = {key_of("198.51.100.7:4000", "192.0.2.10:500"),
			key_of("10.0.0.1:513", "10.0.0.101:61000")},
		.stamp = 0x11223345,
		.writer = 0x0a0b0c0d,
		.rule = 7,
		.backend_hash = 9,
		.is_answered = true,
		.is_helped = true,
		.age_us = 1u << 21,
		.first_answer_us = 300,
		.leg = {{5, {128, 2}, {127, 1}}, {4, {6, 1}, {0, 0}}},
	};
}

static struct lb_copy copy_of(struct lb_udp_record r)
{
	struct lb_copy copy = {0};

	lb_udp_record_write(&r, &copy);
	return copy;
}

static int read_copy(struct lb_copy copy)
{
	struct lb_udp_record r;

	return lb_udp_record_read(&copy, &r);
}

static void assert_survives(struct lb_udp_record r)
{
	const struct lb_copy copy = copy_of(r);
	struct lb_udp_record got;

	assert_int_equal(lb_udp_record_read(&copy, &got), 0);
	assert_memory_equal(got.key, r.key, sizeof(r.key));
	assert_memory_equal(got.leg, r.leg, sizeof(r.leg));
	assert_int_equal(got.age_us, r.age_us);
	assert_memory_equal(copy_of(got).bytes, copy.bytes, copy.len);
}

static void the_bytes_and_the_id_never_change(void **state)
{
	static const char bytes[] = "\1\5\x11\x22\x33\x45\x0a\x0b\x0c\x0d\0\0\0\7\0\0\0\x09"
				    "\xee\x48\2\1\x0a\0\0\1"
				    "\x81\x80\x80\0\x82\x2c"
				    "\5\x81\0\2\x7f\1\4\6\1\0\0";
	const struct lb_copy copy = copy_of(example());

	assert_int_equal(copy.len, sizeof(bytes) - 1);
	assert_memory_equal(copy.bytes, bytes, copy.len);
	assert_int_equal(copy.id, 0xa38ec32115359a52ull);
}

static void both_families_and_the_largest_numbers_survive(void **state)
{
	struct lb_udp_record r = example();

	assert_survives(r);
	r.key[1] = key_of("[fd00::1]:53", "[fd00::101]:1024");
	assert_survives(r);
	r.key[0] = key_of("[2001:db8::7]:4000", "[2001:db8::10]:53");
	r.age_us = r.first_answer_us = r.leg[0].silent_us = LB_UDP_RECORD_US_MAX;
	r.leg[1].all = r.leg[1].known =
		(struct lb_udp_traffic){LB_UDP_RECORD_COUNT_MAX, LB_UDP_RECORD_COUNT_MAX};
	assert_survives(r);
}

static void later_versions_may_add_members_and_flags(void **state)
{
	struct lb_copy copy = copy_of(example());

	copy.bytes[1] |= 0x80;
	copy.len += 20;
	assert_int_equal(read_copy(copy), 0);
	copy.bytes[0]++;
	assert_int_equal(read_copy(copy), -EPROTO);
}

static void a_short_copy_and_an_endless_number_are_refused(void **state)
{
	struct lb_copy copy = copy_of(example());

	while (copy.len--)
		assert_int_equal(read_copy(copy), -EPROTO);
	memset(copy.bytes + 26, 0xff, LB_COPY_BYTES_MAX - 26);
	assert_int_equal(read_copy(copy), -EPROTO);
}

#define ASSERT_REFUSED(change)                                    \
	do {                                                      \
		struct lb_udp_record r = example();               \
                                                                  \
		r.change;                                         \
		assert_int_equal(read_copy(copy_of(r)), -EPROTO); \
	} while (0)

static void a_flow_that_cannot_exist_is_refused(void **state)
{
	struct lb_copy copy = copy_of(example());

	ASSERT_REFUSED(stamp = 0);
	ASSERT_REFUSED(key[0].own_port = 0);
	ASSERT_REFUSED(key[1].own_port = 0);
	ASSERT_REFUSED(key[1].peer_port = 0);
	ASSERT_REFUSED(key[1].peer[3] = 0);
	ASSERT_REFUSED(key[1].own[3] = 0);
	ASSERT_REFUSED(key[0].own[0] = 1);
	ASSERT_REFUSED(age_us = 299);
	ASSERT_REFUSED(leg[1].silent_us = 1u << 22);
	ASSERT_REFUSED(leg[0].known.bytes = 129);
	copy.key.client_port++;
	assert_int_equal(read_copy(copy), -EPROTO);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_bytes_and_the_id_never_change),
		cmocka_unit_test(both_families_and_the_largest_numbers_survive),
		cmocka_unit_test(later_versions_may_add_members_and_flags),
		cmocka_unit_test(a_short_copy_and_an_endless_number_are_refused),
		cmocka_unit_test(a_flow_that_cannot_exist_is_refused),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
