/* SPDX-License-Identifier: MIT */
/* Which table gets the copy of a sticky client, and what the copy keeps. */
#include "cluster/copies/sticky.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define TTL 60000u

static const struct lb_addr client = {.in4 = {AF_INET, .sin_addr = {0x01020304}}};
static struct lb_backend one = {.identity = 1, .host_identity = 11},
			 two = {.identity = 2, .host_identity = 12};
static struct lb_backend *backends[] = {&one, &two};
static struct lb_copy last;
static unsigned int puts_count;

static bool wants(const struct lb_copy_sink *s, const struct lb_passing_key *key,
		  const lb_mapped_ip source)
{
	return true;
}

static bool put(struct lb_copy_sink *s, const struct lb_copy *copy)
{
	last = *copy;
	puts_count++;
	return true;
}

static struct lb_copy_sink sink = {.wants = wants, .put = put};

static struct node {
	struct lb_rule_config config;
	struct lb_pool pool;
	struct lb_rule rule;
	struct lb_sticky_copies copies;
} a, b;

static void start(struct node *n, const char *name, const char *table)
{
	const struct lb_rule *rule = &n->rule;

	n->config = (struct lb_rule_config){
		.name = (char *)name, .backends_count = 2, .sticky = {true, TTL, 100000, 32, 64}};
	n->config.sticky.table = (char *)table;
	n->pool = (struct lb_pool){
		.lock = PTHREAD_MUTEX_INITIALIZER, .backends = backends, .count = 2};
	n->rule = (struct lb_rule){.config = &n->config, .pool = &n->pool};
	assert_int_equal(lb_sticky_new(&n->rule.sticky, lb_sticky_naming_of(&n->config)), 0);
	lb_sticky_join_cluster(n->rule.sticky);
	lb_sticky_configure(n->rule.sticky, &n->config, 0);
	lb_sticky_copies_init(&n->copies, &sink, n == &a);
	assert_int_equal(lb_sticky_copies_follow(&n->copies, &rule, 1), 0);
}

static void stop(struct node *n)
{
	lb_sticky_copies_fini(&n->copies);
	lb_sticky_free(&n->rule.sticky);
}

static int tear_down(void **state)
{
	stop(&a);
	stop(&b);
	return 0;
}

static void visit(struct node *n, const struct lb_addr *addr, const struct lb_backend *to,
		  uint64_t now_ms)
{
	struct lb_sticky_client *c = lb_sticky_hold(n->rule.sticky, addr, NULL, now_ms);

	lb_sticky_bind(c, to);
	lb_sticky_prove(c, to);
	lb_sticky_release(&c, now_ms);
}

static void choose(struct node *n, const struct lb_backend *to, uint64_t real_ms)
{
	visit(n, &client, to, 0);
	assert_true(lb_sticky_copies_send(&n->copies, (struct lb_sticky_time){0, real_ms}));
}

static uint64_t backend_at(struct node *n, uint64_t now_ms)
{
	struct lb_sticky_client c;

	return lb_sticky_peek(n->rule.sticky, &client, now_ms, &c) ? c.backend : 0;
}

static uint64_t receive(struct node *n)
{
	lb_sticky_copies_receive(&n->copies, &last, (struct lb_sticky_time){0, 1000});
	return backend_at(n, 0);
}

static void a_table_is_known_by_its_name_or_else_by_its_rule(void **state)
{
	start(&a, "web", "users");
	choose(&a, &two, 1000);
	start(&b, "web", NULL);
	assert_int_equal(receive(&b), 0);
	stop(&b);
	start(&b, "users", NULL);
	assert_int_equal(receive(&b), 0);
	stop(&b);
	start(&b, "other", "users");
	assert_int_equal(receive(&b), two.host_identity);
}

static void a_copy_ages_also_from_before_the_boot(void **state)
{
	start(&a, "web", NULL);
	start(&b, "web", NULL);
	visit(&a, &client, &one, 900000);
	lb_sticky_copies_send(&a.copies, (struct lb_sticky_time){910000, 1000});
	last.taken_ns = -20000 * 1000000ll;
	assert_int_equal(receive(&b), 1);
	assert_int_equal(backend_at(&b, TTL - 30001), 1);
	assert_int_equal(backend_at(&b, TTL - 30000), 0);
}

static void a_backend_that_is_down_or_unknown_replaces_none(void **state)
{
	start(&a, "web", NULL);
	start(&b, "web", NULL);
	choose(&b, &one, 1000);
	choose(&a, &(struct lb_backend){.identity = 3}, 2000);
	assert_int_equal(receive(&b), 1);
	two.out = LB_BACKEND_DOWN;
	choose(&a, &two, 3000);
	assert_int_equal(receive(&b), 1);
	two.out = LB_BACKEND_DRAINS;
	choose(&a, &one, 4000);
	choose(&a, &two, 5000);
	assert_int_equal(receive(&b), 2);
}

static void a_step_sends_a_bounded_number(void **state)
{
	start(&a, "web", NULL);
	start(&b, "web", NULL);
	for (uint32_t i = 0; i < LB_STICKY_COPIES_PER_STEP + 7; i++)
		visit(&a, &(struct lb_addr){.in4 = {AF_INET, .sin_addr = {i}}}, &one, 0);
	puts_count = 0;
	lb_sticky_copies_send(&a.copies, (struct lb_sticky_time){0, 1000});
	assert_int_equal(puts_count, LB_STICKY_COPIES_PER_STEP);
	lb_sticky_copies_send(&a.copies, (struct lb_sticky_time){100, 1100});
	assert_int_equal(puts_count, LB_STICKY_COPIES_PER_STEP + 7);
}

static void damaged_copies_cannot_overfill_a_table(void **state)
{
	unsigned int seed = 1;
	struct lb_copy good;

	start(&a, "web", NULL);
	start(&b, "web", NULL);
	b.config.sticky.max_clients = 8;
	lb_sticky_configure(b.rule.sticky, &b.config, 0);
	choose(&a, &one, 1000);
	good = last;
	last.len--;
	assert_int_equal(receive(&b), 0);
	for (unsigned int i = 0; i < 20000; i++) {
		last = good;
		for (unsigned int j = 0; j < 3; j++)
			last.bytes[rand_r(&seed) % good.len] = (uint8_t)rand_r(&seed);
		lb_sticky_copies_receive(&b.copies, &last, (struct lb_sticky_time){i, 1000});
		lb_sticky_copies_send(&b.copies, (struct lb_sticky_time){i, 1000});
	}
	assert_in_range(lb_sticky_count(b.rule.sticky, 20000).clients, 1, 8);
}

#define TEST(f) cmocka_unit_test_teardown(f, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_table_is_known_by_its_name_or_else_by_its_rule),
		TEST(a_copy_ages_also_from_before_the_boot),
		TEST(a_backend_that_is_down_or_unknown_replaces_none),
		TEST(a_step_sends_a_bounded_number),
		TEST(damaged_copies_cannot_overfill_a_table),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
