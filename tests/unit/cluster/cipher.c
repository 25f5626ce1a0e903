/* SPDX-License-Identifier: MIT */
#include "cluster/cipher.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <openssl/evp.h>

#include "base/cleanup.h"
#include "base/hash.h"

#define WALL 1700000000000ull
#define KEY1 "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n"
#define KEY2 "ff0102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n"

struct datagram {
	uint8_t bytes[LB_WIRE_BYTES_MAX];
	size_t len;
};

/* Returns the time <ms> after the start of both clocks. */
static struct lb_cipher_time at(int64_t ms)
{
	return (struct lb_cipher_time){WALL + (uint64_t)ms, 5000 + (uint64_t)ms};
}

static struct lb_cipher_keys keys(const char *text)
{
	struct lb_cipher_keys k;
	char why[128];

	assert_int_equal(lb_cipher_keys_parse(text, strlen(text), &k, why, sizeof(why)), 0);
	return k;
}

static struct lb_cipher *node(const char *text, uint32_t sessions, int64_t ms)
{
	struct lb_cipher_keys k = keys(text);
	struct lb_cipher *s = NULL;

	assert_int_equal(lb_cipher_new(&s, &k, sessions, at(ms)), 0);
	return s;
}

static struct datagram encrypted(struct lb_cipher *s, const char *text, int64_t ms)
{
	struct datagram d;
	int n = lb_cipher_encrypt(s, at(ms), (const uint8_t *)text, strlen(text), d.bytes);

	assert_int_equal(n, strlen(text) + LB_CIPHER_HEAD + LB_CIPHER_TAG);
	d.len = (size_t)n;
	return d;
}

static enum lb_cipher_verdict opened(struct lb_cipher *s, const struct datagram *d, int64_t ms)
{
	uint8_t out[LB_WIRE_PLAIN_MAX];
	int64_t skew;
	size_t len;

	return lb_cipher_decrypt(s, at(ms), d->bytes, d->len, out, &len, &skew);
}

static void what_is_encrypted_is_decrypted_once(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	struct datagram d = encrypted(a, "hello", 1);
	uint8_t out[LB_WIRE_PLAIN_MAX] = {};
	size_t len = 0;
	int64_t skew;

	assert_null(memmem(d.bytes, d.len, "hello", 5));
	assert_int_equal(lb_cipher_decrypt(b, at(2), d.bytes, d.len, out, &len, &skew),
			 LB_CIPHER_DECRYPTED);
	assert_int_equal(len, 5);
	assert_memory_equal(out, "hello", 5);
	assert_int_equal(opened(b, &d, 2), LB_CIPHER_REPLAYED);
	assert_int_equal(lb_cipher_count(b, LB_CIPHER_DECRYPTED), 1);
	assert_int_equal(lb_cipher_count(b, LB_CIPHER_REPLAYED), 1);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void every_bit_counts(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	struct datagram first = encrypted(a, "first", 0), d = encrypted(a, "second", 0);

	assert_int_equal(opened(b, &first, 0), LB_CIPHER_DECRYPTED);
	for (size_t bit = 0; bit < 8 * d.len; bit++) {
		struct datagram bad = d;

		bad.bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
		if (opened(b, &bad, 0) == LB_CIPHER_DECRYPTED)
			fail_msg("bit %zu does not count", bit);
	}
	for (size_t len = 0; len < d.len; len++) {
		struct datagram bad = d;

		bad.len = len;
		assert_int_not_equal(opened(b, &bad, 0), LB_CIPHER_DECRYPTED);
	}
	/* The invalid datagrams have not used up the original one. */
	assert_int_equal(opened(b, &d, 0), LB_CIPHER_DECRYPTED);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void another_key_opens_nothing(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY2, 4, 0);
	struct datagram d = encrypted(a, "hello", 0);
	struct lb_cipher_keys k = keys(KEY2);

	assert_int_equal(opened(b, &d, 0), LB_CIPHER_NO_KEY);
	/* The result is an error also when the datagram contains the id of b's key. */
	memcpy(d.bytes + 2, k.keys[0].id, LB_CIPHER_ID_BYTES);
	assert_int_equal(opened(b, &d, 0), LB_CIPHER_FORGED);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void order_does_not_matter_within_the_window(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	struct datagram *d = calloc(3 * LB_CIPHER_WINDOW, sizeof(*d));

	assert_non_null(d);
	for (uint32_t i = 0; i < 3 * LB_CIPHER_WINDOW; i++)
		d[i] = encrypted(a, "x", 0);
	/* The datagrams arrive in pairs, each in reverse order, and every third one is lost. */
	for (uint32_t i = 0; i < 2 * LB_CIPHER_WINDOW; i++)
		if (i % 3)
			assert_int_equal(opened(b, &d[i ^ 1], 0), LB_CIPHER_DECRYPTED);
	for (uint32_t i = 0; i < 2 * LB_CIPHER_WINDOW; i++) {
		bool lost = (i ^ 1) % 3 == 0, old = i < LB_CIPHER_WINDOW;

		assert_int_equal(opened(b, &d[i], 0),
				 lost && !old ? LB_CIPHER_DECRYPTED : LB_CIPHER_REPLAYED);
	}
	/* A datagram that is ahead of the whole window does not make older ones valid again. */
	assert_int_equal(opened(b, &d[3 * LB_CIPHER_WINDOW - 1], 0), LB_CIPHER_DECRYPTED);
	for (uint32_t i = 0; i < 2 * LB_CIPHER_WINDOW; i++)
		assert_int_equal(opened(b, &d[i], 0), LB_CIPHER_REPLAYED);
	assert_int_equal(opened(b, &d[2 * LB_CIPHER_WINDOW], 0), LB_CIPHER_DECRYPTED);
	free(d);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void clocks_may_differ_when_nodes_meet(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, -100000);
	struct datagram slow = encrypted(a, "x", -(int64_t)LB_CIPHER_SKEW_MS);
	struct lb_cipher *c = node(KEY1, 4, 0);
	struct datagram fast = encrypted(c, "x", LB_CIPHER_SKEW_MS);

	assert_int_equal(opened(b, &slow, 0), LB_CIPHER_DECRYPTED);
	assert_int_equal(opened(b, &fast, 0), LB_CIPHER_DECRYPTED);
	/* Once the nodes have heard each other, their clocks may be set. */
	slow = encrypted(a, "x", -3600000);
	assert_int_equal(opened(b, &slow, 0), LB_CIPHER_DECRYPTED);
	fast = encrypted(a, "x", 3600000);
	assert_int_equal(opened(b, &fast, 0), LB_CIPHER_DECRYPTED);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
	lb_cipher_free(&c);
}

static void clocks_that_differ_too_much_are_told(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, -100000);
	struct datagram d = encrypted(a, "x", -(int64_t)LB_CIPHER_SKEW_MS - 1);
	uint8_t out[LB_WIRE_PLAIN_MAX];
	int64_t skew = 7;
	size_t len;

	assert_int_equal(lb_cipher_decrypt(b, at(0), d.bytes, d.len, out, &len, &skew),
			 LB_CIPHER_CLOCK);
	assert_int_equal(skew, -(int64_t)LB_CIPHER_SKEW_MS - 1);
	/* The skew is reported at most once a second, and never taken from a forged datagram. */
	assert_int_equal(lb_cipher_decrypt(b, at(1), d.bytes, d.len, out, &len, &skew),
			 LB_CIPHER_CLOCK);
	assert_int_equal(skew, 0);
	d.bytes[d.len - 1] ^= 1;
	assert_int_equal(lb_cipher_decrypt(b, at(2000), d.bytes, d.len, out, &len, &skew),
			 LB_CIPHER_FORGED);
	d = encrypted(a, "x", 100000);
	assert_int_equal(lb_cipher_decrypt(b, at(2001), d.bytes, d.len, out, &len, &skew),
			 LB_CIPHER_CLOCK);
	assert_int_equal(skew, 100000 - 2001);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void a_record_is_of_no_use_against_a_restarted_node(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	struct datagram before = encrypted(a, "x", 999), after;

	assert_int_equal(opened(b, &before, 999), LB_CIPHER_DECRYPTED);
	lb_cipher_free(&b);
	b = node(KEY1, 4, 1000);
	assert_int_equal(opened(b, &before, 1001), LB_CIPHER_CLOCK);
	after = encrypted(a, "x", 1001);
	assert_int_equal(opened(b, &after, 1001), LB_CIPHER_DECRYPTED);
	/*
	 * Node b knows this session now and no longer compares clocks. It still refuses what it has
	 * seen since its start.
	 */
	assert_int_equal(opened(b, &after, 1001), LB_CIPHER_REPLAYED);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void a_clock_that_is_set_back_after_the_start_shuts_nobody_out(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	struct datagram d;
	uint8_t out[LB_WIRE_PLAIN_MAX];
	size_t len;
	int64_t skew;

	/* One second after b's start, its clock, which was an hour ahead, is set back. */
	d = encrypted(a, "x", 1000 - 3600000);
	assert_int_equal(lb_cipher_decrypt(b, (struct lb_cipher_time){WALL + 1000 - 3600000, 6000},
					   d.bytes, d.len, out, &len, &skew),
			 LB_CIPHER_DECRYPTED);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void two_lives_share_no_key_and_no_session(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	struct datagram one = encrypted(a, "same", 0), other = encrypted(b, "same", 0);

	assert_memory_not_equal(one.bytes + 6, other.bytes + 6, 12);
	assert_memory_not_equal(one.bytes + LB_CIPHER_HEAD, other.bytes + LB_CIPHER_HEAD, 4);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

/*
 * Derives the key with OpenSSL's CMAC, from the input that the standard defines. The rest is GCM.
 */
static void the_cipher_is_xaes_256_gcm(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0);
	struct datagram d = encrypted(a, "hello", 0);
	struct lb_cipher_keys k = keys(KEY1);
	uint8_t derived[32], nonce[12] = {}, out[16];
	EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
	int n;

	for (uint8_t i = 0; i < 2; i++) {
		uint8_t message[16] = {0, i + 1, 'X', 0};
		size_t len;

		memcpy(message + 4, d.bytes + 6, 12);
		assert_non_null(EVP_Q_mac(NULL, "CMAC", NULL, "AES-256-CBC", NULL, k.keys[0].bytes,
					  32, message, 16, derived + 16 * (size_t)i, 16, &len));
	}
	memcpy(nonce + 4, d.bytes + 18, 8);
	assert_int_equal(EVP_DecryptInit_ex(ctx, EVP_aes_256_gcm(), NULL, derived, nonce), 1);
	assert_int_equal(EVP_DecryptUpdate(ctx, NULL, &n, d.bytes, LB_CIPHER_HEAD), 1);
	assert_int_equal(EVP_DecryptUpdate(ctx, out, &n, d.bytes + LB_CIPHER_HEAD, 5), 1);
	assert_int_equal(EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_SET_TAG, 16, d.bytes + d.len - 16),
			 1);
	assert_int_equal(EVP_DecryptFinal_ex(ctx, out, &n), 1);
	assert_memory_equal(out, "hello", 5);
	EVP_CIPHER_CTX_free(ctx);
	lb_cipher_free(&a);
}

/*
 * During an upgrade, nodes of two versions share a cluster. So the id of a key and the keys of
 * sessions never change. Each datagram has the session a0 a1 .. ab and the counter 1.
 */
static void datagrams_are_for_ever(void **state)
{
	static const struct datagram known[] = {
		{{0xb4, 0x01, 0xce, 0x28, 0x15, 0x8b, 0xa0, 0xa1, 0xa2, 0xa3, 0xa4,
		  0xa5, 0xa6, 0xa7, 0xa8, 0xa9, 0xaa, 0xab, 0x00, 0x00, 0x00, 0x00,
		  0x00, 0x00, 0x00, 0x01, 0x01, 0x8b, 0xcf, 0xe5, 0x68, 0x00, 0x3e,
		  0xd8, 0xf4, 0x24, 0x89, 0xcc, 0xa8, 0xfa, 0x1f, 0x28, 0x6c, 0x38,
		  0x83, 0x6f, 0x68, 0x2f, 0xdb, 0xf3, 0xa3, 0xb6, 0xc8},
		 53},
		{{0xb4, 0x01, 0x11, 0x86, 0xfd, 0x8d, 0xa0, 0xa1, 0xa2, 0xa3, 0xa4,
		  0xa5, 0xa6, 0xa7, 0xa8, 0xa9, 0xaa, 0xab, 0x00, 0x00, 0x00, 0x00,
		  0x00, 0x00, 0x00, 0x01, 0x01, 0x8b, 0xcf, 0xe5, 0x68, 0x00, 0x75,
		  0xf6, 0x6d, 0xf1, 0x88, 0x34, 0xb3, 0x3f, 0xf4, 0xbe, 0xc0, 0xf4,
		  0xc1, 0x4d, 0x98, 0xa2, 0x57, 0xd3, 0x3b, 0xa7, 0xf5},
		 53},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(known); i++) {
		LB_AUTO(lb_cipher_free) struct lb_cipher *b = node(KEY1 KEY2, 4, 0);
		uint8_t out[LB_WIRE_PLAIN_MAX];
		int64_t skew;
		size_t len;

		assert_int_equal(
			lb_cipher_decrypt(b, at(0), known[i].bytes, known[i].len, out, &len, &skew),
			LB_CIPHER_DECRYPTED);
		assert_int_equal(len, 5);
		assert_memory_equal(out, "hello", 5);
	}
}

static void keys_are_changed_without_a_gap(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1 KEY2, 4, 0);
	struct datagram old = encrypted(a, "old", 0), new;
	struct lb_cipher_keys k = keys(KEY2 KEY1);

	assert_int_equal(opened(b, &old, 0), LB_CIPHER_DECRYPTED);
	assert_int_equal(lb_cipher_set_keys(a, &k), 0);
	new = encrypted(a, "new", 0);
	assert_int_equal(opened(b, &new, 0), LB_CIPHER_DECRYPTED);
	/*
	 * Without the old key, node b opens no datagram of that key. With the key back, it still
	 * refuses one that it has seen.
	 */
	k = keys(KEY2);
	assert_int_equal(lb_cipher_set_keys(b, &k), 0);
	assert_int_equal(opened(b, &old, 0), LB_CIPHER_NO_KEY);
	k = keys(KEY2 KEY1);
	assert_int_equal(lb_cipher_set_keys(b, &k), 0);
	assert_int_equal(opened(b, &old, 0), LB_CIPHER_REPLAYED);
	k.count = 0;
	assert_int_equal(lb_cipher_set_keys(b, &k), -EINVAL);
	new = encrypted(b, "still", 0);
	assert_int_equal(opened(a, &new, 0), LB_CIPHER_DECRYPTED);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void reloads_with_the_same_first_key_take_no_room_at_a_peer(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);

	for (int64_t ms = 0; ms < 10; ms++) {
		struct lb_cipher_keys k = keys(ms % 2 ? KEY1 KEY2 : KEY1);
		struct datagram d = encrypted(a, "hello", ms);

		assert_int_equal(opened(b, &d, ms), LB_CIPHER_DECRYPTED);
		assert_int_equal(lb_cipher_set_keys(a, &k), 0);
	}
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void sessions_have_bounded_room(void **state)
{
	struct lb_cipher *b = node(KEY1, 2, 0), *a[4];
	struct datagram d[4], late;

	for (int i = 0; i < 4; i++) {
		a[i] = node(KEY1, 2, 0);
		d[i] = encrypted(a[i], "x", i);
	}
	assert_int_equal(opened(b, &d[0], 0), LB_CIPHER_DECRYPTED);
	assert_int_equal(opened(b, &d[1], 0), LB_CIPHER_DECRYPTED);
	assert_int_equal(opened(b, &d[2], 0), LB_CIPHER_FULL);
	/*
	 * The first two nodes have been silent for so long that their old datagrams are no longer
	 * valid. So another node can get an entry.
	 */
	late = encrypted(a[3], "x", LB_CIPHER_SKEW_MS + 10);
	assert_int_equal(opened(b, &late, LB_CIPHER_SKEW_MS + 10), LB_CIPHER_DECRYPTED);
	assert_int_equal(opened(b, &d[0], LB_CIPHER_SKEW_MS + 10), LB_CIPHER_CLOCK);
	assert_int_equal(opened(b, &d[1], LB_CIPHER_SKEW_MS + 10), LB_CIPHER_REPLAYED);
	/* The datagram stays invalid when the clock is set back. */
	assert_int_equal(opened(b, &d[0], 1), LB_CIPHER_CLOCK);
	for (int i = 0; i < 4; i++)
		lb_cipher_free(&a[i]);
	lb_cipher_free(&b);
}

static void what_is_too_long_is_not_encrypted(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	static const uint8_t much[LB_WIRE_PLAIN_MAX + 1];
	struct datagram d;

	assert_int_equal(lb_cipher_encrypt(a, at(0), much, LB_WIRE_PLAIN_MAX + 1, d.bytes),
			 -EMSGSIZE);
	d.len = (size_t)lb_cipher_encrypt(a, at(0), much, LB_WIRE_PLAIN_MAX, d.bytes);
	assert_int_equal(d.len, LB_WIRE_BYTES_MAX);
	assert_int_equal(opened(b, &d, 0), LB_CIPHER_DECRYPTED);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

static void rubbish_is_counted(void **state)
{
	struct lb_cipher *a = node(KEY1, 4, 0), *b = node(KEY1, 4, 0);
	struct datagram good = encrypted(a, "first", 0), forged = encrypted(a, "second", 0), noise;
	uint64_t random = 88172645463325252ull;
	const uint32_t count = 20000;

	assert_int_equal(opened(b, &good, 0), LB_CIPHER_DECRYPTED);
	for (uint32_t i = 0; i < count; i++) {
		noise.len = lb_random_next(&random) % LB_WIRE_BYTES_MAX;
		for (size_t at = 0; at + 8 <= sizeof(noise.bytes); at += 256)
			memcpy(noise.bytes + at, &(uint64_t){lb_random_next(&random)}, 8);
		assert_int_not_equal(opened(b, &noise, 0), LB_CIPHER_DECRYPTED);
	}
	for (uint32_t i = 0; i < count; i++) {
		/*
		 * The most expensive forgery has the id of a valid key, the current time, and an
		 * unknown session.
		 */
		memcpy(forged.bytes + 6, &(uint64_t){lb_random_next(&random)}, 8);
		assert_int_equal(opened(b, &forged, 0), LB_CIPHER_FORGED);
	}
	assert_int_equal(lb_cipher_count(b, LB_CIPHER_FORGED), count);
	assert_int_equal(lb_cipher_count(b, LB_CIPHER_DECRYPTED), 1);
	lb_cipher_free(&a);
	lb_cipher_free(&b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(what_is_encrypted_is_decrypted_once),
		cmocka_unit_test(every_bit_counts),
		cmocka_unit_test(another_key_opens_nothing),
		cmocka_unit_test(order_does_not_matter_within_the_window),
		cmocka_unit_test(clocks_may_differ_when_nodes_meet),
		cmocka_unit_test(clocks_that_differ_too_much_are_told),
		cmocka_unit_test(a_record_is_of_no_use_against_a_restarted_node),
		cmocka_unit_test(a_clock_that_is_set_back_after_the_start_shuts_nobody_out),
		cmocka_unit_test(two_lives_share_no_key_and_no_session),
		cmocka_unit_test(the_cipher_is_xaes_256_gcm),
		cmocka_unit_test(datagrams_are_for_ever),
		cmocka_unit_test(keys_are_changed_without_a_gap),
		cmocka_unit_test(reloads_with_the_same_first_key_take_no_room_at_a_peer),
		cmocka_unit_test(sessions_have_bounded_room),
		cmocka_unit_test(what_is_too_long_is_not_encrypted),
		cmocka_unit_test(rubbish_is_counted),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
