/* SPDX-License-Identifier: MIT */
#include "udp/table/table.h"

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#define ENTRIES 64u
#define KEYS    96u /* of each leg */
#define STEPS   20000u

static struct lb_udp_meta meta;
static struct lb_udp_bucket buckets[2 * ENTRIES / LB_UDP_BUCKET_LOAD];
static struct lb_udp_flow flows[ENTRIES];
static const struct lb_udp_table table = {&meta, buckets, flows};

/* What each entry should be. */
static struct model {
	enum lb_udp_stage stage;
	uint32_t key[2], awaited;
	uint64_t earlier; /* a state of its previous use; 0: it had none */
} models[ENTRIES];

static uint64_t seed;

static uint32_t below(uint32_t bound)
{
	return (uint32_t)(lb_hash_mix(++seed) % bound);
}

static void format(uint32_t entries, uint64_t secret)
{
	memset(buckets, 0, sizeof(buckets));
	memset(flows, 0, sizeof(flows));
	memset(models, 0, sizeof(models));
	assert_int_equal(lb_udp_table_format(&table, entries), 0);
	meta.secret = seed = secret;
}

/* Keys differ in a single member each, and both legs have the same ones. */
static struct lb_udp_key key_of(uint32_t n)
{
	struct lb_udp_key key = {0};
	uint32_t kind = n % 11, value = n / 11 + 1;

	if (kind < 8)
		(kind < 4 ? key.peer : key.own)[kind % 4] = value;
	key.peer_port = kind == 8 ? value : 0;
	key.own_port = kind == 9 ? value : 0;
	key.variant = kind == 10 ? value : 0;
	return key;
}

static uint32_t find(unsigned int leg, uint32_t n)
{
	const struct lb_udp_key key = key_of(n);

	return lb_udp_table_find(&table, leg, &key);
}

static bool model_takes(const struct model *m, unsigned int leg)
{
	return leg ? m->stage != LB_UDP_FREE : m->stage == LB_UDP_OPEN;
}

static uint32_t model_find(unsigned int leg, uint32_t n)
{
	for (uint32_t i = 0; i < ENTRIES; i++)
		if (model_takes(&models[i], leg) && models[i].key[leg] == n)
			return i;
	return LB_UDP_NO_ENTRY;
}

static void begin(uint32_t entry)
{
	struct model *m = &models[entry];

	for (unsigned int leg = 0; leg < 2; leg++) {
		do
			m->key[leg] = below(KEYS);
		while (model_find(leg, m->key[leg]) != LB_UDP_NO_ENTRY);
		flows[entry].side[leg].key = key_of(m->key[leg]);
		assert_true(lb_udp_table_link(&table, leg, entry));
	}
	flows[entry].answers = below(3);
	assert_int_equal(lb_udp_set_stage(&flows[entry], LB_UDP_OPEN), LB_UDP_FREE);
	m->stage = LB_UDP_OPEN;
	m->awaited = 0;
}

static void end(uint32_t entry)
{
	struct model *m = &models[entry];

	if (m->stage == LB_UDP_RESTING) {
		m->earlier = lb_udp_in_stage(lb_udp_state(&flows[entry]), LB_UDP_OPEN);
		lb_udp_table_unlink(&table, 1, entry);
		lb_udp_clear(&flows[entry]);
		m->stage = LB_UDP_FREE;
		return;
	}
	assert_int_equal(lb_udp_set_stage(&flows[entry], LB_UDP_RESTING), m->stage);
	lb_udp_table_unlink(&table, 0, entry);
	m->stage = LB_UDP_RESTING;
}

static void pass(uint32_t entry, unsigned int leg, uint32_t count)
{
	struct lb_udp_flow *f = &flows[entry];
	struct model *m = &models[entry];
	enum lb_udp_verdict wanted = model_takes(m, leg) ? LB_UDP_TAKEN : LB_UDP_MISSED;

	/* A reader that found the entry in its previous use must not touch this one. */
	if (m->earlier)
		assert_int_equal(lb_udp_advance(f, m->earlier, leg, count), LB_UDP_MISSED);
	if (m->stage == LB_UDP_OPEN && f->answers) {
		if (!leg) {
			m->awaited += count * f->answers;
		} else if (m->awaited > count) {
			m->awaited -= count;
		} else {
			m->stage = LB_UDP_ANSWERED;
			wanted = LB_UDP_TAKEN_LAST;
		}
	}
	assert_int_equal(lb_udp_advance(f, lb_udp_state(f), leg, count), wanted);
}

static void step(void)
{
	uint32_t entry = below(ENTRIES), key = below(KEYS), leg = below(2);

	if (models[entry].stage == LB_UDP_FREE)
		begin(entry);
	else if (!below(4))
		end(entry);
	else
		pass(entry, below(2), 1 + below(3));
	for (unsigned int i = 0; i < 2; i++)
		assert_int_equal(find(i, models[entry].key[i]),
				 model_find(i, models[entry].key[i]));
	assert_int_equal(find(leg, key), model_find(leg, key));
}

static void random_lives_of_flows_agree_with_a_model(void **state)
{
	static const struct lb_udp_bucket empty[2 * ENTRIES / LB_UDP_BUCKET_LOAD];

	for (uint64_t run = 1; run <= 8; run++) {
		format(ENTRIES, run << 32);
		for (uint32_t i = 0; i < STEPS; i++)
			step();
		for (uint32_t i = 0; i < ENTRIES; i++)
			while (models[i].stage != LB_UDP_FREE)
				end(i);
		assert_memory_equal(buckets, empty, sizeof(buckets));
	}
}

static void a_full_bucket_refuses_a_key_and_keeps_the_others(void **state)
{
	format(ENTRIES, 1);
	meta.buckets = 1;
	for (uint32_t i = 0; i <= LB_UDP_SLOTS; i++) {
		flows[i].side[0].key = key_of(i);
		lb_udp_set_stage(&flows[i], LB_UDP_OPEN);
		assert_int_equal(lb_udp_table_link(&table, 0, i), i < LB_UDP_SLOTS);
	}
	lb_udp_table_unlink(&table, 0, LB_UDP_SLOTS);
	for (uint32_t i = 0; i <= LB_UDP_SLOTS; i++)
		assert_int_equal(find(0, i), i < LB_UDP_SLOTS ? i : LB_UDP_NO_ENTRY);
}

static void unanswered_questions_never_overflow_into_the_stage(void **state)
{
	format(ENTRIES, 1);
	flows[0].answers = 1000;
	lb_udp_set_stage(&flows[0], LB_UDP_OPEN);
	for (uint32_t i = 0; i < 100000; i++)
		assert_int_equal(lb_udp_advance(&flows[0], lb_udp_state(&flows[0]), 0, 128),
				 LB_UDP_TAKEN);
	assert_int_equal(lb_udp_stage_of(lb_udp_state(&flows[0])), LB_UDP_OPEN);
}

/* Passes STEPS answers, and counts in *arg those that were the last. */
static void *answer(void *arg)
{
	for (uint32_t passed = 0; passed < STEPS;) {
		enum lb_udp_verdict v = lb_udp_advance(&flows[0], lb_udp_state(&flows[0]), 1, 1);

		passed += v != LB_UDP_MISSED;
		*(uint32_t *)arg += v == LB_UDP_TAKEN_LAST;
	}
	return NULL;
}

static void of_answers_on_two_processors_exactly_one_is_the_last(void **state)
{
	uint32_t last[2] = {0};
	pthread_t other;

	format(ENTRIES, 1);
	flows[0].answers = 2;
	lb_udp_set_stage(&flows[0], LB_UDP_OPEN);
	lb_udp_advance(&flows[0], lb_udp_state(&flows[0]), 0, STEPS);
	assert_int_equal(pthread_create(&other, NULL, answer, &last[1]), 0);
	answer(&last[0]);
	assert_int_equal(pthread_join(other, NULL), 0);
	assert_int_equal(last[0] + last[1], 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(random_lives_of_flows_agree_with_a_model),
		cmocka_unit_test(a_full_bucket_refuses_a_key_and_keeps_the_others),
		cmocka_unit_test(unanswered_questions_never_overflow_into_the_stage),
		cmocka_unit_test(of_answers_on_two_processors_exactly_one_is_the_last),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
