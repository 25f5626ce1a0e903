/* SPDX-License-Identifier: MIT */
/* The hash table, while it grows and while a walk removes items. */
#include "base/hash_table.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define MANY 4096u

static struct lb_hash_item items[MANY];

static void fill(struct lb_hash_table *t)
{
	assert_int_equal(lb_hash_table_init(t), 0);
	for (uint32_t i = 0; i < MANY; i++) {
		items[i].key[i % 16] = (uint8_t)(i / 16) | 1;
		items[i].key[(i + 1) % 16] = i / 16 % 2 * 2;
		assert_null(lb_hash_table_find(t, items[i].key));
		lb_hash_table_add(t, &items[i]);
	}
}

static void remove_odd(struct lb_hash_item *item, void *table)
{
	if ((item - items) % 2) {
		lb_hash_table_remove(table, item);
		item->next = NULL;
	}
}

static void a_walk_may_remove_its_item(void **state)
{
	struct lb_hash_table t;

	fill(&t);
	lb_hash_table_each(&t, remove_odd, &t);
	assert_int_equal(t.count, MANY / 2);
	for (uint32_t i = 0; i < MANY; i++)
		assert_ptr_equal(lb_hash_table_find(&t, items[i].key), i % 2 ? NULL : &items[i]);
	lb_hash_table_fini(&t, NULL);
}

static void every_byte_of_a_key_spreads_the_items(void **state)
{
	struct lb_hash_table t;

	fill(&t);
	for (size_t i = 0; i < t.chains_count; i++) {
		size_t length = 0;

		for (const struct lb_hash_item *item = t.chains[i]; item; item = item->next)
			length++;
		assert_in_range(length, 0, 20);
	}
	lb_hash_table_fini(&t, NULL);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_walk_may_remove_its_item),
		cmocka_unit_test(every_byte_of_a_key_spreads_the_items),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
