/* SPDX-License-Identifier: MIT */
#include "base/bytes.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void numbers_of_each_width_are_big_endian(void **state)
{
	static const uint8_t all[] = {0xf1, 2, 3, 4, 5, 6, 7, 0xf8};
	const uint64_t value = 0xf1020304050607f8;

	for (size_t n = 1; n <= sizeof(all); n++) {
		uint8_t bytes[sizeof(all)] = {};
		struct lb_writer w = {bytes, n};
		struct lb_reader r = {all, n};

		lb_write_number(&w, value, n);
		assert_memory_equal(bytes, all + 8 - n, n);
		assert_int_equal(lb_read_number(&r, n), value >> 8 * (8 - n));
		assert_false(w.full || w.len != n || r.bad || r.left);
	}
}

static void a_reader_stays_bad_after_a_vector_that_is_too_long(void **state)
{
	struct lb_reader r = {(const uint8_t *)"\1x\3yz", 5}, vector = lb_read_vector(&r, 1);
	char byte = 0;

	lb_read_bytes(&vector, &byte, 1);
	assert_false(vector.bad || vector.left);
	vector = lb_read_vector(&r, 1);
	assert_true(vector.bad && !vector.left && r.bad && !lb_reader_has_more(&r));
	assert_int_equal(lb_read_number(&r, 1), 0);
	lb_read_bytes(&r, &byte, 1);
	assert_int_equal(byte, 'x');
}

static void a_writer_stops_at_the_first_value_that_does_not_fit(void **state)
{
	uint8_t bytes[4] = {};
	struct lb_writer w = {bytes, 3};

	lb_write_bytes(&w, "ab", 2);
	lb_write_bytes(&w, "cd", 2);
	lb_write_number(&w, 'e', 1);
	assert_true(w.full && w.len == 2);
	assert_memory_equal(bytes, "ab\0", 4);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(numbers_of_each_width_are_big_endian),
		cmocka_unit_test(a_reader_stays_bad_after_a_vector_that_is_too_long),
		cmocka_unit_test(a_writer_stops_at_the_first_value_that_does_not_fit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
