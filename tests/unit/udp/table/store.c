/* SPDX-License-Identifier: MIT */
/* Tables in files. tests/e2e/udp/test_udp_upgrade.py has those in BPF maps, and foreign ones. */
#include "udp/table/store.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/log.h"

static char path[32];
static int dir;
static struct lb_udp_store *old, *next;

static int setup(void **state)
{
	lb_log_set_level(LB_LOG_ERROR);
	strcpy(path, "/dev/shm/l4lb-store-XXXXXX");
	dir = mkdtemp(path) ? open(path, O_DIRECTORY | O_CLOEXEC) : -1;
	return dir < 0;
}

/* The daemon that has the claim must leave nothing behind. */
static int teardown(void **state)
{
	lb_udp_store_close(&old);
	lb_udp_store_close(&next);
	return close(dir) || rmdir(path);
}

static struct lb_udp_store *open_in(int dir_fd, uint32_t entries, int handed_fd)
{
	const struct lb_udp_store_opts opts = {
		.entries = entries,
		.why = LB_WHY_CONFIGURED,
		.dir_fd = dir_fd,
		.handed_fd = handed_fd,
	};
	struct lb_udp_store *s = NULL;

	assert_int_equal(lb_udp_store_open(&s, &opts), 0);
	return s;
}

static struct lb_udp_key key_of(uint16_t port)
{
	return (struct lb_udp_key){.peer_port = port, .own_port = 1};
}

static void add(const struct lb_udp_store *s, uint16_t port, enum lb_udp_stage stage)
{
	uint32_t entry = s->table.meta->used++;
	struct lb_udp_flow *f = &s->table.flows[entry];

	for (unsigned int leg = 0; leg < 2; leg++) {
		f->side[leg].key = key_of(port);
		assert_true(lb_udp_table_link(&s->table, leg, entry));
	}
	lb_udp_set_stage(f, stage);
}

static bool takes(const struct lb_udp_store *s, unsigned int leg, uint16_t port)
{
	const struct lb_udp_key key = key_of(port);

	return lb_udp_table_find(&s->table, leg, &key) != LB_UDP_NO_ENTRY;
}

static void serve(int dir_fd)
{
	old = open_in(dir_fd, 8, -1);
	lb_udp_store_claim(old);
	add(old, 1, LB_UDP_FREE);
	add(old, 2, LB_UDP_OPEN);
	add(old, 3, LB_UDP_RESTING);
}

static void take_over(void)
{
	lb_udp_store_release(old, true);
	lb_udp_store_claim(next);
	lb_udp_store_tidy(next);
	lb_udp_store_close(&old);
	assert_false(takes(next, 1, 1) || takes(next, 0, 3));
	assert_true(takes(next, 0, 2) && takes(next, 1, 2) && takes(next, 1, 3));
}

static void no_table_is_made_for_a_daemon_without_udp(void **state)
{
	assert_null(open_in(dir, 0, -1));
}

static void a_table_that_was_left_is_opened_even_without_udp(void **state)
{
	serve(dir);
	next = open_in(dir, 0, -1);
	take_over();
}

static void a_table_without_a_name_goes_by_its_descriptor(void **state)
{
	serve(-1);
	next = open_in(-1, 8, lb_udp_store_fd(old));
	take_over();
}

static void flows_that_begin_until_the_claim_move_to_a_table_of_another_size(void **state)
{
	serve(dir);
	next = open_in(dir, 3, -1);
	add(old, 4, LB_UDP_OPEN);
	take_over();
	assert_int_equal(next->table.meta->entries, 3);
	assert_true(takes(next, 0, 4));
	old = open_in(dir, 3, -1);
	assert_true(takes(old, 0, 4));
}

static void a_table_does_not_shrink_below_its_flows(void **state)
{
	serve(dir);
	next = open_in(dir, 1, -1);
	take_over();
	assert_int_equal(next->table.meta->entries, 8);
}

static void flows_that_find_no_room_are_counted(void **state)
{
	serve(dir);
	next = open_in(-1, 1, -1);
	assert_int_equal(lb_udp_table_copy(&next->table, &old->table), 1);
}

static void a_store_that_was_never_claimed_changes_nothing(void **state)
{
	serve(dir);
	for (uint32_t entries = 8; entries <= 9; entries++) {
		next = open_in(dir, entries, -1);
		lb_udp_store_close(&next);
	}
	next = open_in(dir, 8, -1);
	take_over();
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(no_table_is_made_for_a_daemon_without_udp),
		TEST(a_table_that_was_left_is_opened_even_without_udp),
		TEST(a_table_without_a_name_goes_by_its_descriptor),
		TEST(flows_that_begin_until_the_claim_move_to_a_table_of_another_size),
		TEST(a_table_does_not_shrink_below_its_flows),
		TEST(flows_that_find_no_room_are_counted),
		TEST(a_store_that_was_never_claimed_changes_nothing),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
