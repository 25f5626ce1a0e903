/* SPDX-License-Identifier: MIT */
/* The message by which nodes tell each other their MAC addresses and shared addresses. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/member.h"
#include "cluster/passing/hello.h"

enum { IFACES_AT = 34, MAC_AT, SHARED_AT = MAC_AT + 8 };

static const uint8_t sample[] = {
	1, 1, 0xa, 0xb, 0xc, 0xd,  0,    0,    0,    7, /* format, flags, version */
	0, 0, 0,   0,   0,   0,    1,    2,             /* heard */
	0, 0, 0,   0,   0,   0,    3,    4,             /* boot */
	0, 0, 0,   5,   0,   0,    0x2a, 0x30,          /* moves, reset_s */
	1, 2, 0,   0,   0,   0x82, 1,    0xbe, 0xef,    /* one interface */
	0, 2, 0,   0,   0,   9,    0xf0, 0,    0,    1, /* two addresses */
};

static void the_format_stays_as_released(void **state)
{
	uint8_t bytes[LB_HELLO_BYTES_MAX];
	struct lb_hello h;

	assert_int_equal(lb_hello_read(&h, sample, sizeof(sample)), 0);
	assert_true(h.asks);
	assert_int_equal(h.version, 0x0a0b0c0d00000007);
	assert_int_equal(h.heard, 0x102);
	assert_int_equal(h.boot, 0x304);
	assert_int_equal(h.moves, 5);
	assert_int_equal(h.reset_s, 10800);
	assert_true(lb_hello_has_mac(&h, lb_mac_word_of(sample + MAC_AT)));
	assert_int_equal(h.ifaces[0].name, 0xbeef);
	assert_int_equal(h.shared[1], 0xf0000001);
	assert_int_equal(lb_hello_write(&h, bytes), sizeof(sample));
	assert_memory_equal(bytes, sample, sizeof(sample));
}

static void the_largest_hello_fits_a_datagram(void **state)
{
	struct lb_hello h = {.version = 1, .ifaces_count = LB_PASSING_NETWORKS}, again;
	uint8_t bytes[LB_HELLO_BYTES_MAX];

	for (uint32_t i = 0; i < LB_PASSING_NETWORKS; i++)
		h.ifaces[i].mac = lb_mac_word_of((const uint8_t[]){2, 0, 0, 0, 0, (uint8_t)i});
	for (uint32_t i = 0; i < 2 * (LB_PASSING_SHARED_MAX + 1); i++)
		lb_hello_share(&h, (lb_mapped_ip){1, 2, 3, i / 2});
	assert_int_equal(lb_hello_write(&h, bytes), sizeof(bytes));
	assert_true(sizeof(bytes) <= lb_member_section_max());
	assert_int_equal(lb_hello_read(&again, bytes, sizeof(bytes)), 0);
	assert_true(lb_hello_shares_the_same(&h, &again));
	for (uint32_t i = 0; i <= LB_PASSING_SHARED_MAX; i++)
		assert_int_equal(lb_hello_shares(&again, (lb_mapped_ip){1, 2, 3, i}),
				 i < LB_PASSING_SHARED_MAX);
}

static int read_with(size_t at, uint8_t byte)
{
	uint8_t bytes[2 * LB_HELLO_BYTES_MAX] = {};
	struct lb_hello h = {.moves = 99};
	int err;

	memcpy(bytes, sample, sizeof(sample));
	bytes[at] = byte;
	err = lb_hello_read(&h, bytes, sizeof(bytes));
	assert_int_equal(h.moves, err ? 99 : 5);
	return err;
}

static void a_malformed_hello_has_no_effect(void **state)
{
	struct lb_hello h;

	for (size_t len = 0; len < sizeof(sample); len++)
		assert_int_equal(lb_hello_read(&h, sample, len), -EBADMSG);
	assert_int_equal(read_with(0, 2), -EPROTONOSUPPORT);
	assert_int_equal(read_with(IFACES_AT, LB_PASSING_NETWORKS + 1), -EBADMSG);
	assert_int_equal(read_with(MAC_AT, 1), -EBADMSG);           /* a group address */
	assert_int_equal(read_with(SHARED_AT, 1), -EBADMSG);        /* 258 addresses */
	assert_int_equal(read_with(SHARED_AT + 2, 0xff), -EBADMSG); /* not rising */
}

static void later_versions_may_add_flags_and_bytes(void **state)
{
	assert_int_equal(read_with(1, 0xff), 0);
	assert_int_equal(read_with(sizeof(sample), 0xff), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_format_stays_as_released),
		cmocka_unit_test(the_largest_hello_fits_a_datagram),
		cmocka_unit_test(a_malformed_hello_has_no_effect),
		cmocka_unit_test(later_versions_may_add_flags_and_bytes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
