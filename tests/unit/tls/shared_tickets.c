/* SPDX-License-Identifier: MIT */
#include "tls/shared_tickets.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#define HOUR 3600ull
/* Ten minutes into an hour. */
#define NOW (490000 * HOUR + 600)

static const uint8_t one[1][LB_TLS_SECRET_BYTES] = {"one"}, two[1][LB_TLS_SECRET_BYTES] = {"two"};
static const uint8_t everybody[LB_TLS_CONTEXT_BYTES] = "no certificates";
static const uint8_t certified[LB_TLS_CONTEXT_BYTES] = "clients have certificates";

static struct lb_tls_secrets *node(const uint8_t (*secrets)[LB_TLS_SECRET_BYTES], uint32_t count)
{
	struct lb_tls_secrets *s;

	assert_int_equal(lb_tls_secrets_new(&s), 0);
	assert_int_equal(lb_tls_secrets_set(s, secrets, count), 0);
	return s;
}

static struct lb_tls_ticket_key sealed_by(struct lb_tls_secrets *s, uint64_t at)
{
	struct lb_tls_ticket_key key;

	assert_true(lb_tls_secrets_encryption_key(s, at, everybody, &key));
	return key;
}

static void assert_opens(struct lb_tls_secrets *s, uint64_t at, struct lb_tls_ticket_key key,
			 bool fresh)
{
	struct lb_tls_ticket_key found;
	bool is_fresh = !fresh;

	assert_true(lb_tls_secrets_decryption_key(s, at, everybody, key.name, &found, &is_fresh));
	assert_memory_equal(&found, &key, sizeof(key));
	assert_int_equal(is_fresh, fresh);
}

static void assert_closed(struct lb_tls_secrets *s, uint64_t at, const uint8_t *context,
			  struct lb_tls_ticket_key key)
{
	struct lb_tls_ticket_key found = {}, nothing = {};
	bool fresh;

	assert_false(lb_tls_secrets_decryption_key(s, at, context, key.name, &found, &fresh));
	assert_memory_equal(&found, &nothing, sizeof(found));
}

static void a_node_opens_what_another_one_has_sealed(void **state)
{
	struct lb_tls_secrets *a = node(one, 1), *b = node(one, 1);
	struct lb_tls_ticket_key key = sealed_by(a, NOW);

	assert_opens(b, NOW, key, true);
	assert_opens(b, NOW + HOUR, key, false);
	assert_opens(b, NOW + 2 * HOUR, key, false);
	assert_closed(b, NOW + 3 * HOUR, everybody, key);
	/* The clock of node a is ahead. */
	assert_opens(b, NOW - HOUR, key, false);
	assert_closed(b, NOW - 2 * HOUR, everybody, key);
	lb_tls_secrets_free(&a);
	lb_tls_secrets_free(&b);
}

static void each_hour_has_its_key(void **state)
{
	struct lb_tls_secrets *a = node(one, 1);
	struct lb_tls_ticket_key first = sealed_by(a, NOW - 600), last = sealed_by(a, NOW + 2999),
				 next = sealed_by(a, NOW + 3000);

	assert_memory_equal(&first, &last, sizeof(first));
	assert_memory_not_equal(first.name, next.name, sizeof(first.name));
	assert_memory_not_equal(first.aes, next.aes, sizeof(first.aes));
	assert_memory_not_equal(first.hmac, next.hmac, sizeof(first.hmac));
	assert_memory_not_equal(first.aes, first.hmac, sizeof(first.hmac));
	lb_tls_secrets_free(&a);
}

static void another_context_or_secret_has_other_keys(void **state)
{
	struct lb_tls_secrets *a = node(one, 1), *b = node(two, 1);
	struct lb_tls_ticket_key key = sealed_by(a, NOW), other;

	assert_closed(b, NOW, everybody, key);
	assert_closed(a, NOW, certified, key);
	assert_true(lb_tls_secrets_encryption_key(a, NOW, certified, &other));
	assert_memory_not_equal(key.aes, other.aes, sizeof(key.aes));
	lb_tls_secrets_free(&a);
	lb_tls_secrets_free(&b);
}

static void a_name_that_is_changed_opens_nothing(void **state)
{
	struct lb_tls_secrets *a = node(one, 1);

	for (unsigned int bit = 0; bit < 128; bit++) {
		struct lb_tls_ticket_key key = sealed_by(a, NOW);
		uint32_t hour = 490000;

		key.name[bit / 8] ^= (uint8_t)(1u << bit % 8);
		assert_closed(a, hour * HOUR, everybody, key);
	}
	lb_tls_secrets_free(&a);
}

static void secrets_are_replaced_without_a_gap(void **state)
{
	uint8_t steps[3][2][LB_TLS_SECRET_BYTES] = {{"one", "two"}, {"two", "one"}, {"two"}};
	struct lb_tls_secrets *a = node(one, 1), *b = node(one, 1);
	struct lb_tls_ticket_key before = sealed_by(a, NOW);

	for (int step = 0; step < 3; step++) {
		/* The nodes get the new secrets one after the other. */
		assert_int_equal(lb_tls_secrets_set(a, steps[step], step < 2 ? 2 : 1), 0);
		assert_opens(b, NOW, sealed_by(a, NOW), step != 1);
		assert_opens(a, NOW, sealed_by(b, NOW), step != 1);
		if (step < 2)
			assert_opens(a, NOW, before, !step);
		assert_int_equal(lb_tls_secrets_set(b, steps[step], step < 2 ? 2 : 1), 0);
	}
	assert_closed(a, NOW, everybody, before);
	lb_tls_secrets_free(&a);
	lb_tls_secrets_free(&b);
}

static void without_a_secret_nothing_is_sealed_nor_opened(void **state)
{
	struct lb_tls_secrets *none, *a = node(one, 1);
	struct lb_tls_ticket_key key = sealed_by(a, NOW), zero = {};

	assert_int_equal(lb_tls_secrets_new(&none), 0);
	assert_false(lb_tls_secrets_encryption_key(none, NOW, everybody, &zero));
	assert_closed(none, NOW, everybody, key);
	assert_closed(none, NOW, everybody, zero);
	lb_tls_secrets_free(&none);
	lb_tls_secrets_free(&a);
	assert_null(a);
}

/*
 * During an upgrade, nodes of two versions serve the same clients. So the keys that they derive
 * never change.
 */
static void keys_are_for_ever(void **state)
{
	static const uint8_t name[16] = {0x16, 0x77, 0x35, 0xea, 0x00, 0x07, 0x7a, 0x10,
					 0x85, 0x95, 0x5c, 0x88, 0xe5, 0x01, 0xf0, 0x14};
	struct lb_tls_secrets *a = node(one, 1);
	struct lb_tls_ticket_key key = sealed_by(a, NOW);

	assert_memory_equal(key.name, name, sizeof(name));
	lb_tls_secrets_free(&a);
}

static void keys_from_the_key_file_are_for_ever(void **state)
{
	static const char line[] =
		"000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n";
	static const struct lb_tls_ticket_key known = {
		.name = {0x04, 0xa4, 0x08, 0xf4, 0x00, 0x07, 0x7a, 0x10, 0x6e, 0x22, 0xb5, 0x54,
			 0x21, 0x1e, 0x89, 0xcf},
		.aes = {0x79, 0x30, 0x2d, 0x6f, 0xba, 0xa1, 0x87, 0x16, 0xa8, 0xb3, 0xda,
			0x12, 0xcd, 0x3a, 0x7e, 0x5e, 0x1a, 0x03, 0x20, 0x8f, 0xe5, 0xff,
			0xfd, 0xf5, 0xb3, 0x4b, 0x03, 0x49, 0x80, 0x63, 0xa3, 0x8a},
		.hmac = {0x2d, 0x30, 0x04, 0x6d, 0x75, 0x9f, 0x62, 0x6b, 0xc8, 0x0a, 0xcf,
			 0x40, 0xde, 0x88, 0xd8, 0x2a, 0x7a, 0xca, 0x2b, 0x2a, 0x69, 0x06,
			 0x79, 0xb4, 0x8e, 0x1e, 0xde, 0xf7, 0x8f, 0x2e, 0x4c, 0xd2},
	};
	struct lb_tls_secrets *a = node(one, 1);
	struct lb_tls_ticket_key key;
	char path[] = "/tmp/lb-key-XXXXXX";
	int fd = mkstemp(path);

	assert_int_equal(write(fd, line, strlen(line)), strlen(line));
	close(fd);
	assert_int_equal(lb_tls_secrets_read(a, path), 0);
	unlink(path);
	/* A file that cannot be read changes nothing. */
	assert_int_equal(lb_tls_secrets_read(a, path), -ENOENT);
	key = sealed_by(a, NOW);
	assert_memory_equal(&key, &known, sizeof(known));
	lb_tls_secrets_free(&a);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_node_opens_what_another_one_has_sealed),
		cmocka_unit_test(each_hour_has_its_key),
		cmocka_unit_test(another_context_or_secret_has_other_keys),
		cmocka_unit_test(a_name_that_is_changed_opens_nothing),
		cmocka_unit_test(secrets_are_replaced_without_a_gap),
		cmocka_unit_test(without_a_secret_nothing_is_sealed_nor_opened),
		cmocka_unit_test(keys_are_for_ever),
		cmocka_unit_test(keys_from_the_key_file_are_for_ever),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
