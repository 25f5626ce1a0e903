/* SPDX-License-Identifier: MIT */
/* The bytes of the messages about copies, which other versions read. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/copies/link.h"
#include "cluster/member.h"

#define Z8 "\0\0\0\0\0\0\0"

static const char batch[] =
	"\1\3\0\20SSSSSSSSSSSSSSSS"
	"\2\1\0\21" Z8 "\5" Z8 "\6\7"
	"\3\1\0\115" Z8 "\11" Z8
	"\12\2\0\0\0\1\0CCCCCCCCCCCCCCCCOOOOOOOOOOOOOOOOccoo\21SSSSSSSSSSSSSSSShi"
	"\4\1\0\15" Z8 "\11\0\0\0\0\2"
	"\6\0\0\20" Z8 "\11" Z8 "\12"
	"\10\0\0\0";
#define BATCH_BYTES (sizeof(batch) - 1)

static void messages_keep_their_bytes(void **state)
{
	struct lb_copy_writer w = {.now_ns = -5000};
	struct lb_copy_message m;
	struct lb_copy_reader r;

	assert_true(lb_copy_reader_open(&r, (const uint8_t *)batch, BATCH_BYTES, w.now_ns));
	while (lb_copy_message_read(&r, &m)) {
		assert_true(lb_copy_message_write(&w, &m));
		if (m.type == LB_SAY_NODE)
			assert_true(m.session == 5 && m.heir == 6 && m.adopted == 7);
		if (m.type == LB_SAY_END)
			assert_true(m.id == 9 && m.ended_ns == -7000);
		if (m.type != LB_SAY_COPY)
			continue;
		assert_true(m.stamp == 10 && m.copy->id == 9 && m.copy->kind == LB_COPY_UDP);
		assert_true(m.copy->taken_ns == -261000 && m.copy->key.protocol == IPPROTO_UDP);
		assert_memory_equal(&m.copy->key.own_port, "oo", 2);
		assert_int_equal(m.copy->len, 2);
	}
	assert_int_equal(w.len, BATCH_BYTES);
	assert_memory_equal(w.bytes, batch, BATCH_BYTES);
}

static void a_batch_with_a_broken_message_has_no_effect(void **state)
{
	uint8_t too_long[4 + 75 + LB_COPY_BYTES_MAX + 1] = {LB_SAY_COPY, 0, 2, 76, 1};
	struct lb_copy_message m;
	struct lb_copy_reader r;
	size_t whole = 0;

	for (size_t len = 1; len < BATCH_BYTES; len++) {
		bool is_valid = lb_copy_reader_open(&r, (const uint8_t *)batch, len, 0);

		assert_int_equal(lb_copy_message_read(&r, &m), is_valid);
		whole += is_valid;
	}
	assert_int_equal(whole, 5);
	assert_false(lb_copy_reader_open(&r, (const uint8_t *)"\5\0\0\10" Z8 "\0", 12, 0));
	assert_false(lb_copy_reader_open(&r, (const uint8_t *)"\5\0\0\1\1", 5, 0));
	assert_false(lb_copy_reader_open(&r, too_long, sizeof(too_long), 0));
}

static void what_later_versions_add_is_skipped(void **state)
{
	static const char later[] = "\77\0\0\3new\5\200\0\12" Z8 "\11++";
	struct lb_copy_message m;
	struct lb_copy_reader r;

	assert_true(lb_copy_reader_open(&r, (const uint8_t *)later, sizeof(later) - 1, 0));
	assert_true(lb_copy_message_read(&r, &m));
	assert_true(m.type == LB_SAY_WITHDRAW && m.id == 9);
	assert_false(lb_copy_message_read(&r, &m));
}

static void the_largest_copy_fits_into_a_datagram(void **state)
{
	const struct lb_copy copy = {.id = 1, .len = LB_COPY_BYTES_MAX};
	struct lb_copy_writer w = {};

	assert_true(
		lb_copy_message_write(&w, &(struct lb_copy_message){LB_SAY_COPY, .copy = &copy}));
	assert_true(LB_COPY_DATAGRAM_BYTES <= lb_member_section_max());
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(messages_keep_their_bytes),
		cmocka_unit_test(a_batch_with_a_broken_message_has_no_effect),
		cmocka_unit_test(what_later_versions_add_is_skipped),
		cmocka_unit_test(the_largest_copy_fits_into_a_datagram),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
