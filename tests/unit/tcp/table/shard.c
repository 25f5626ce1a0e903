/* SPDX-License-Identifier: MIT */
#include "tcp/table/shard.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

/* Compares the arithmetic with plain counting, and returns the size of the shard. */
static uint32_t count_shard(struct lb_shard shard, uint32_t entries)
{
	uint32_t position = 0, visited = 0;

	for (uint32_t entry = 0; entry < entries; entry++) {
		assert_int_equal(lb_shard_below(shard, entry), position);
		assert_int_equal(lb_shard_from(shard, entry), lb_shard_entry(shard, position));
		if (lb_shard_of(entry, shard.count) == shard.index)
			assert_int_equal(lb_shard_entry(shard, position++), entry);
	}
	lb_shard_for_each (entry, shard, entries)
		assert_int_equal(entry, lb_shard_entry(shard, visited++));
	assert_int_equal(visited, position);
	return position;
}

static void each_entry_is_in_one_shard_at_one_position(void **state)
{
	static const uint32_t sizes[] = {1, LB_SHARD_RUN, LB_SHARD_RUN + 1, 5000, 16384};

	for (uint32_t count = 1; count <= LB_SHARDS_MAX; count++)
		for (size_t i = 0; i < sizeof(sizes) / sizeof(sizes[0]); i++) {
			uint32_t sum = 0;

			for (uint32_t index = 0; index < count; index++)
				sum += count_shard((struct lb_shard){index, count}, sizes[i]);
			assert_int_equal(sum, sizes[i]);
		}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_entry_is_in_one_shard_at_one_position),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
