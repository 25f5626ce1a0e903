/* SPDX-License-Identifier: MIT */
#include "config/units.h"

#include <errno.h>
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "base/hash.h"

typedef int (*parse_fn)(const char *text, uint64_t *ret);

struct good {
	const char *text;
	uint64_t value;
};

struct bad {
	const char *text;
	int error;
};

static void check_good(parse_fn parse, const struct good *cases, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		uint64_t n = 0;

		if (parse(cases[i].text, &n))
			fail_msg("\"%s\" did not parse", cases[i].text);
		assert_int_equal(n, cases[i].value);
	}
}

static void check_bad(parse_fn parse, const struct bad *cases, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		uint64_t n = 42;

		if (parse(cases[i].text, &n) != cases[i].error)
			fail_msg("\"%s\" gave %lu or another error", cases[i].text, n);
		assert_int_equal(n, 42);
	}
}

static const struct bad bad_numbers[] = {
	{"", -EINVAL},
	{"-1", -EINVAL},
	{"+1", -EINVAL},
	{" 1", -EINVAL},
	{"1 ", -EINVAL},
	{"01", -EINVAL},
	{"00", -EINVAL},
	{"1_000", -EINVAL},
	{"0x10", -EINVAL},
	{"1e3", -EINVAL},
	{"1.5", -EINVAL},
	{"18446744073709551616", -ERANGE},
	{"99999999999999999999999", -ERANGE},
};

static void numbers_are_decimal_and_whole(void **state)
{
	static const struct good good[] = {
		{"0", 0}, {"7", 7}, {"1000", 1000}, {"18446744073709551615", UINT64_MAX}};

	check_good(lb_units_parse_number, good, LB_ARRAY_SIZE(good));
	check_bad(lb_units_parse_number, bad_numbers, LB_ARRAY_SIZE(bad_numbers));
}

static void times_are_milliseconds_or_carry_a_unit(void **state)
{
	static const struct good good[] = {
		{"0", 0},
		{"250", 250},
		{"500ms", 500},
		{"5s", 5000},
		{"5 s", 5000},
		{"10min", 600000},
		{"1h", 3600000},
		{"0s", 0},
		{"7d", 604800000},
		{"5m", 300000},
		{"1.5s", 1500},
		{".5s", 500},
		{"1h30m", 5400000},
		{"1h 05min", 3900000},
		{"5S", 5000},
		{"5sec", 5000},
		{"2 hours", 7200000},
		{"1w", 604800000},
		{"2000us", 2},
		{"1m1ms", 60001},
	};
	static const struct bad bad[] = {
		{"s", -EINVAL},    {"1h30", -EINVAL},
		{"5M", -EINVAL},   {"5  s", -EINVAL},
		{"5s ", -EINVAL},  {"5 ", -EINVAL},
		{"1s1h", -EINVAL}, {"1s1s", -EINVAL},
		{"1.s", -EINVAL},  {"01s", -EINVAL},
		{"0.5ms", -EDOM},  {"1.0000001s", -EDOM},
		{"1500us", -EDOM}, {"18446744073709551615s", -ERANGE},
		{"5MiB", -EINVAL},
	};

	check_good(lb_units_parse_ms, good, LB_ARRAY_SIZE(good));
	check_bad(lb_units_parse_ms, bad, LB_ARRAY_SIZE(bad));
	check_bad(lb_units_parse_ms, bad_numbers, LB_ARRAY_SIZE(bad_numbers));
}

static void sizes_tell_1024_from_1000(void **state)
{
	static const struct good good[] = {
		{"0", 0},
		{"4096", 4096},
		{"1B", 1},
		{"64KiB", 65536},
		{"10MiB", 10485760},
		{"1 GiB", 1073741824},
		{"1TiB", 1ull << 40},
		{"64kB", 64000},
		{"10MB", 10000000},
		{"1GB", 1000000000},
		{"1TB", 1000000000000},
		{"10KB", 10000},
		{"10mb", 10000000},
		{"1mib", 1048576},
		{"1Mi", 1048576},
		{"1.5MB", 1500000},
		{"1.1KiB", 1126},
		{"8Mbit", 1000000},
	};
	static const struct bad bad[] = {
		{"1K", -EINVAL},  {"1M", -EINVAL},          {"1Mb", -EINVAL},    {"1Mbps", -EINVAL},
		{"1.5B", -EDOM},  {"0.0001kB", -EDOM},      {"1MB1kB", -EINVAL}, {"1ms", -EINVAL},
		{"KiB", -EINVAL}, {"16777216TiB", -ERANGE},
	};

	check_good(lb_units_parse_bytes, good, LB_ARRAY_SIZE(good));
	check_bad(lb_units_parse_bytes, bad, LB_ARRAY_SIZE(bad));
	check_bad(lb_units_parse_bytes, bad_numbers, LB_ARRAY_SIZE(bad_numbers));
}

static void formatted_in_the_largest_unit_that_divides(void **state)
{
	char buf[LB_UNITS_STR_MAX];

	assert_string_equal(lb_units_format_ms(0, buf), "0");
	assert_string_equal(lb_units_format_ms(1500, buf), "1500ms");
	assert_string_equal(lb_units_format_ms(90000, buf), "90s");
	assert_string_equal(lb_units_format_ms(600000, buf), "10min");
	assert_string_equal(lb_units_format_ms(172800000, buf), "2d");
	assert_string_equal(lb_units_format_bytes(1000, buf), "1000");
	assert_string_equal(lb_units_format_bytes(65536, buf), "64KiB");
	assert_string_equal(lb_units_format_bytes(1ull << 40, buf), "1TiB");
}

static void what_is_formatted_parses_back(void **state)
{
	char buf[LB_UNITS_STR_MAX];

	for (uint64_t n = 1; n < UINT64_MAX / 3; n = n * 3 + n % 7) {
		uint64_t back = 0;

		assert_int_equal(lb_units_parse_ms(lb_units_format_ms(n, buf), &back), 0);
		assert_int_equal(back, n);
		assert_int_equal(lb_units_parse_bytes(lb_units_format_bytes(n, buf), &back), 0);
		assert_int_equal(back, n);
	}
}

#define SEED   40
#define ROUNDS 5000

/* Writes <thousandths> / 1000 and <unit> behind the text in <buf>, with or without a blank. */
static void append(char buf[128], uint64_t thousandths, const char *unit, uint64_t *seed)
{
	size_t used = strlen(buf);

	used += (size_t)snprintf(buf + used, 128 - used, "%" PRIu64, thousandths / 1000);
	if (thousandths % 1000)
		used += (size_t)snprintf(buf + used, 128 - used, ".%03" PRIu64, thousandths % 1000);
	snprintf(buf + used, 128 - used, "%s%s", lb_random_next(seed) % 4 ? "" : " ", unit);
}

static void a_random_time_is_the_sum_of_its_parts(void **state)
{
	static const struct good units[] = {
		{"w", 604800}, {"d", 86400}, {"H", 3600}, {"m", 60}, {"sec", 1}};
	uint64_t seed = SEED;

	for (int round = 0; round < ROUNDS; round++) {
		uint64_t sum = lb_random_next(&seed) % 1000, rest = sum;
		char text[128] = "";

		for (size_t i = 0; i < LB_ARRAY_SIZE(units); i++) {
			uint64_t n = lb_random_next(&seed) % 100000;

			if (lb_random_next(&seed) % 2)
				continue;
			append(text, n, units[i].text, &seed);
			sum += n * units[i].value;
		}
		append(text, rest * 1000, "ms", &seed);
		check_good(lb_units_parse_ms, &(struct good){text, sum}, 1);
	}
}

static void a_random_size_is_its_number_times_its_unit(void **state)
{
	static const struct good units[] = {
		{"KB", 1000},        {"kib", 1024},      {"mb", 1000000},    {"Mi", 1 << 20},
		{"Gbit", 125000000}, {"GB", 1000000000}, {"TiB", 1ull << 40}};
	uint64_t seed = SEED;

	for (int round = 0; round < ROUNDS; round++) {
		const struct good *unit = &units[lb_random_next(&seed) % LB_ARRAY_SIZE(units)];
		uint64_t n = lb_random_next(&seed) % 10000000;
		char text[128] = "";

		append(text, n, unit->text, &seed);
		check_good(lb_units_parse_bytes, &(struct good){text, n * unit->value / 1000}, 1);
	}
}

static void no_random_text_is_both_a_time_and_a_size_except_a_number(void **state)
{
	static const char letters[] = "0019.. smhdMBbki";
	uint64_t seed = SEED;

	for (int round = 0; round < 4 * ROUNDS; round++) {
		uint64_t ms = 42, bytes = 42, n;
		char text[8] = "";
		int as_time, as_size;

		for (uint64_t i = 0, end = lb_random_next(&seed) % 8; i < end; i++)
			text[i] = letters[lb_random_next(&seed) % strlen(letters)];
		as_time = lb_units_parse_ms(text, &ms);
		as_size = lb_units_parse_bytes(text, &bytes);
		if ((as_time && ms != 42) || (as_size && bytes != 42) ||
		    (!as_time && !as_size) != !lb_units_parse_number(text, &n))
			fail_msg("\"%s\" gave %d and %d", text, as_time, as_size);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(numbers_are_decimal_and_whole),
		cmocka_unit_test(times_are_milliseconds_or_carry_a_unit),
		cmocka_unit_test(sizes_tell_1024_from_1000),
		cmocka_unit_test(formatted_in_the_largest_unit_that_divides),
		cmocka_unit_test(what_is_formatted_parses_back),
		cmocka_unit_test(a_random_time_is_the_sum_of_its_parts),
		cmocka_unit_test(a_random_size_is_its_number_times_its_unit),
		cmocka_unit_test(no_random_text_is_both_a_time_and_a_size_except_a_number),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
