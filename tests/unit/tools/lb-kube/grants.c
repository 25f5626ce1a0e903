/* SPDX-License-Identifier: MIT */
/* Seeded stories in which Services come, change and go, while the writer hears of that late. */
#include "tools/lb-kube/grants.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "base/hash.h"

#define SERVICES  8
#define ADDRESSES 4
#define SEEDS     100
#define STEPS     300

struct story {
	uint64_t random;
	struct lb_kube_options options;
	struct lb_kube_store store;
	json_t *stored[SERVICES], *seen[SERVICES]; /* in the API, and by the writer */
	json_t *unseen;                            /* the events between the two, in their order */
	int version;
};

static int draw(struct story *s, int limit)
{
	return (lb_random_next(&s->random) >> 16) % limit;
}

static const char *key_of(int i)
{
	static char key[32];

	snprintf(key, sizeof(key), "n%d/s%d", i % 2, i);
	return key;
}

static void store(struct story *s, int i, json_t *object)
{
	json_object_set_new(object, "version", json_sprintf("%d", ++s->version));
	lb_kube_replace(&s->stored[i], object);
	json_array_append_new(s->unseen, json_pack("[i,O*]", i, object));
}

static void edit(struct story *s, int i)
{
	json_t *object = json_copy(s->stored[i]);
	json_t *wish = draw(s, 3) ? NULL : json_sprintf("10.0.0.%d", 1 + draw(s, ADDRESSES));

	if (!object)
		object = json_pack("{s:o,s:o,s:o,s:[]}", "namespace", json_sprintf("n%d", i % 2),
				   "uid", json_sprintf("%d", s->version), "created",
				   json_sprintf("%06d", s->version), "ingress");
	json_object_set_new(object, "spec",
			    json_pack("{s:[s],s:[{s:s,s:i}],s:o*}", "ipFamilies", "IPv4", "ports",
				      "protocol", "TCP", "port", 80 + draw(s, 3), "loadBalancerIP",
				      wish));
	store(s, i, object);
}

static bool hear(struct story *s)
{
	const json_t *event = json_array_get(s->unseen, 0);
	const int i = json_integer_value(json_array_get(event, 0));

	if (!event)
		return false;
	lb_kube_store_set_service(&s->store, key_of(i), s->seen[i], json_array_get(event, 1));
	lb_kube_replace(&s->seen[i], json_incref(json_array_get(event, 1)));
	json_array_remove(s->unseen, 0);
	return true;
}

static const json_t *entry_of(const struct story *s, int i)
{
	return json_array_get(json_object_get(s->stored[i], "ingress"), 0);
}

static void assert_nothing_is_given_twice(const struct story *s, int i)
{
	for (int j = 0; j < SERVICES; j++) {
		if (j == i ||
		    !json_equal(lb_kube_at(entry_of(s, i), "ip"), lb_kube_at(entry_of(s, j), "ip")))
			continue;
		assert_int_equal(i % 2, j % 2);
		assert_false(json_equal(lb_kube_at(entry_of(s, i), "ports"),
					lb_kube_at(entry_of(s, j), "ports")));
	}
}

/* As in the API, a write fails unless it names the stored version. */
static bool write_status(struct story *s, int i)
{
	const struct lb_kube_service *service = lb_kube_store_find(&s->store, key_of(i));
	const char *ip;
	json_t *object;

	if (!service || !service->promise || service->object != s->stored[i])
		return false;
	ip = lb_kube_text(json_array_get(service->promise, 0), "ip");
	if (entry_of(s, i) && !(*ip && lb_kube_is(s->stored[i], "spec.loadBalancerIP", ip)))
		assert_string_equal(ip, lb_kube_text(entry_of(s, i), "ip"));
	object = json_copy(s->stored[i]);
	json_object_set(object, "ingress", service->promise);
	store(s, i, object);
	assert_nothing_is_given_twice(s, i);
	return true;
}

static void restart_writer(struct story *s)
{
	while (hear(s))
		continue;
	for (size_t i = 0; i < s->store.count; i++)
		lb_kube_replace(&s->store.services[i]->promise, NULL);
}

static void step(struct story *s)
{
	const int i = draw(s, SERVICES), what = draw(s, 40);

	if (what < 1)
		restart_writer(s);
	else if (what < 3)
		store(s, i, NULL);
	else if (what < 9)
		edit(s, i);
	else if (what < 22)
		hear(s);
	else
		write_status(s, i);
	lb_kube_grants_decide(&s->store);
}

/* The writes come to an end, and each Service then has its port or a reason. */
static void assert_settles(struct story *s)
{
	for (int round = 0, written = 1; written; round++) {
		assert_in_range(round, 0, SERVICES);
		restart_writer(s);
		lb_kube_grants_decide(&s->store);
		written = 0;
		for (int i = 0; i < SERVICES; i++)
			written += write_status(s, i);
	}
	for (int i = 0; i < SERVICES; i++)
		if (s->stored[i] && !lb_kube_at(entry_of(s, i), "ports"))
			assert_true(json_object_size(lb_kube_store_find(&s->store, key_of(i))
							     ->problems[LB_KUBE_STEP_GRANTS]));
}

static void no_address_changes_unasked_or_is_given_twice(void **state)
{
	for (uint64_t seed = 1; seed <= SEEDS; seed++) {
		struct story s = {.random = lb_hash_mix(seed), .unseen = json_array()};

		assert_true(lb_kube_pool_add(&s.options.pool, "10.0.0.1-10.0.0.4"));
		lb_kube_store_open(&s.store, &s.options);
		for (int i = 0; i < STEPS; i++)
			step(&s);
		assert_settles(&s);
		lb_kube_store_close(&s.store);
		json_decref(s.unseen);
		for (int i = 0; i < SERVICES; i++) {
			json_decref(s.stored[i]);
			json_decref(s.seen[i]);
		}
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(no_address_changes_unasked_or_is_given_twice),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
