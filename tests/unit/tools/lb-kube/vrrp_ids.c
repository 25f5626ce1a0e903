/* SPDX-License-Identifier: MIT */
/* The numbers of VRRP instances, for pools whose addresses prefer the same ones. */
#include "tools/lb-kube/vrrp_ids.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "tools/common/announcing.h"

#define SERVICES 600

/* Each Service is younger than the one before, and has a lower address that prefers the same id. */
static void add_service(struct lb_kube_store *store, int i)
{
	const uint32_t host = (SERVICES - i) * LB_ANNOUNCING_GROUP_IDS;
	LB_AUTO_FREE char *key = lb_kube_format("n/s%d", i);
	json_auto_t *object = json_pack(
		"{s:{},s:o,s:[{s:o}]}", "spec", "created", json_sprintf("%04d", i), "ingress", "ip",
		json_sprintf("10.%u.%u.%u", host >> 16, host >> 8 & 255, host & 255));

	lb_kube_store_set_service(store, key, NULL, object);
}

static void assert_unique_and_packed(char *text)
{
	bool taken[LB_ANNOUNCING_GROUPS * LB_ANNOUNCING_GROUP_IDS] = {0};
	unsigned long count = 0, first_group = 0;

	for (char *line; *(line = strsep(&text, "\n")); count++) {
		const unsigned long number = strtoul(strchr(line, ' '), NULL, 10);
		const unsigned long group = number / LB_ANNOUNCING_GROUP_IDS;

		assert_in_range(number, 0, LB_ARRAY_SIZE(taken) - 1);
		assert_false(taken[number]);
		taken[number] = true;
		first_group = count ? first_group : group;
		assert_int_equal(group, (first_group + count / LB_ANNOUNCING_GROUP_IDS) %
						LB_ANNOUNCING_GROUPS);
	}
	assert_int_equal(count, SERVICES);
}

static void a_new_service_changes_no_number_and_a_group_is_filled_first(void **state)
{
	struct lb_kube_options options = {0};
	LB_AUTO_FREE char *before = lb_kube_format("%s", "");
	struct lb_kube_store store;

	assert_true(lb_kube_pool_add(&options.pool, "10.0.0.0/8"));
	lb_kube_store_open(&store, &options);
	for (int i = 0; i < SERVICES; i++) {
		char *text;

		add_service(&store, i);
		text = lb_kube_vrrp_ids_print(&store);
		assert_memory_equal(text, before, strlen(before));
		free(before);
		before = text;
	}
	assert_unique_and_packed(before);
	lb_kube_store_close(&store);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_new_service_changes_no_number_and_a_group_is_filled_first),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
