/* SPDX-License-Identifier: MIT */
/* When the peers of lost sessions are prompted, with which numbers, and how many at a time. */
#include "cluster/copies/prompts.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include "tcp/session/copy.h"

static struct lb_prompts prompts;
static struct lb_prompt last[2];
static unsigned int sent[2];
static bool in_use;

static bool note(void *arg, const struct lb_prompt *p)
{
	last[p->is_backend] = *p;
	sent[p->is_backend]++;
	return !in_use;
}

static struct lb_copy copy_with(uint16_t source_port)
{
	struct lb_sockets_copy bytes = {
		.leg = {{htonl(1), htonl(2), htonl(3)}, {htonl(4), htonl(5), htonl(6)}},
		.backend_port = htons(5432),
		.source_port = htons(source_port),
	};
	struct lb_copy c = {.key = {.client_port = htons(40000), .own_port = htons(443)},
			    .len = sizeof(bytes) + 10};

	c.key.client[0] = c.key.own[0] = htonl(0x20010db8);
	c.key.client[3] = htonl(1);
	lb_ip_map(c.source, htonl(0x0a000065));
	lb_ip_map(bytes.backend, htonl(0x0a000005));
	memcpy(c.bytes, &bytes, sizeof(bytes));
	return c;
}

static void assert_addr(const struct lb_addr *a, const char *text)
{
	char buf[LB_ADDR_STR_MAX];

	assert_string_equal(lb_addr_format(a, buf), text);
}

static int set_up(void **state)
{
	lb_prompts_init(&prompts, note, NULL);
	sent[0] = sent[1] = 0;
	in_use = false;
	return 0;
}

static int tear_down(void **state)
{
	lb_prompts_fini(&prompts);
	return 0;
}

static void both_peers_get_five_rounds_in_16_s(void **state)
{
	const struct lb_copy c = copy_with(61000);
	uint64_t now_ms = 0;

	assert_int_equal(lb_prompts_add(&prompts, &c, 0), 0);
	for (uint64_t wait_ms; (wait_ms = lb_prompts_step(&prompts, now_ms));)
		now_ms += wait_ms;
	assert_int_equal(now_ms, 15500);
	assert_int_equal(sent[0], 5);
	assert_int_equal(sent[1], 5);
	assert_addr(&last[0].connection.peer, "[2001:db8::1]:40000");
	assert_addr(&last[0].connection.own, "[2001:db8::]:443");
	assert_addr(&last[1].connection.peer, "10.0.0.5:5432");
	assert_addr(&last[1].connection.own, "10.0.0.101:61000");
	assert_addr(&last[0].source, "10.0.0.101:0");
	assert_int_equal(100 * last[0].snd_una + 10 * last[0].snd_nxt + last[0].rcv_nxt, 123);
	assert_int_equal(100 * last[1].snd_una + 10 * last[1].snd_nxt + last[1].rcv_nxt, 456);
}

static void a_session_without_a_floating_source_is_never_reset_blindly(void **state)
{
	const struct lb_copy c = copy_with(0);

	assert_int_equal(lb_prompts_add(&prompts, &c, 0), 0);
	lb_prompts_step(&prompts, 500);
	assert_int_equal(sent[0], 1);
	assert_int_equal(sent[1], 0);
	assert_int_equal(last[0].source.sa.sa_family, AF_UNSPEC);
}

static void a_flow_that_goes_on_is_left_alone(void **state)
{
	const struct lb_copy c = copy_with(61000);

	in_use = true;
	assert_int_equal(lb_prompts_add(&prompts, &c, 0), 0);
	assert_int_equal(lb_prompts_step(&prompts, 500), 0);
	assert_int_equal(sent[1], 0);
}

static void rate_and_memory_are_bounded_and_first_rounds_go_first(void **state)
{
	struct lb_copy c = copy_with(61000);

	assert_int_equal(lb_prompts_add(&prompts, &c, 0), 0);
	lb_prompts_step(&prompts, 500);
	c = copy_with(0);
	for (uint32_t i = 1; i < LB_PROMPTS_SESSIONS_MAX; i++)
		assert_int_equal(lb_prompts_add(&prompts, &c, 500), 0);
	assert_int_equal(lb_prompts_add(&prompts, &c, 500), -ENOSPC);
	assert_int_equal(lb_prompts_step(&prompts, 60000), LB_PROMPTS_STEP_MS);
	assert_int_equal(sent[0], 1 + LB_PROMPTS_PER_STEP);
	assert_int_equal(sent[1], 1);
}

static void malformed_copies_are_refused(void **state)
{
	struct lb_copy c[4] = {copy_with(1), copy_with(1), copy_with(1), copy_with(1)};

	c[0].len = sizeof(struct lb_sockets_copy) - 1;
	c[1].key.own_port = 0;
	lb_ip_map(c[2].key.client, htonl(1));
	c[3].source[0] = 1;
	for (unsigned int i = 0; i < 4; i++)
		assert_int_equal(lb_prompts_add(&prompts, &c[i], 0), -EINVAL);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(both_peers_get_five_rounds_in_16_s),
		TEST(a_session_without_a_floating_source_is_never_reset_blindly),
		TEST(a_flow_that_goes_on_is_left_alone),
		TEST(rate_and_memory_are_bounded_and_first_rounds_go_first),
		TEST(malformed_copies_are_refused),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
