/* SPDX-License-Identifier: MIT */
/*
 * graft_home: which daemon owns the tables when several daemons or network namespaces share a BPF
 * file system.
 */
#include "graft.h"

/* Runs <test> in another network namespace that shares our BPF file system. */
static bool elsewhere(bool (*test)(void))
{
	return !unshare(CLONE_NEWNET) && !sandbox_loopback_up() && test();
}

static bool is_refused_for(const char *word)
{
	struct lb_graft_table_report report;
	struct lb_graft_table *t;

	return lb_graft_table_open(&t, &opts, &report) == -EPERM && report.why == LB_WHY_PINS &&
	       strstr(report.detail, word);
}

static bool is_refused_while_it_lives(void)
{
	return is_refused_for("another daemon that lives");
}

static bool is_refused_elsewhere_while_it_lives(void)
{
	return elsewhere(is_refused_while_it_lives);
}

static bool begins_anew(void)
{
	struct lb_graft_table_report report;
	struct lb_graft_table *t = NULL;

	return !lb_graft_table_open(&t, &opts, &report) && !report.adopted && report.pins[0];
}

static bool begins_anew_elsewhere(void)
{
	return elsewhere(begins_anew);
}

static bool is_refused_unnamed(void)
{
	return is_refused_for("of another network namespace");
}

static bool is_refused_unnamed_elsewhere(void)
{
	return elsewhere(is_refused_unnamed);
}

static void tables_of_a_living_daemon_are_not_taken(void **state)
{
	struct lb_graft_table *t;
	uint32_t program;

	sandbox_required();
	t = open_or_fail();
	program = pinned_program();
	assert_true(sandbox_in_child(is_refused_while_it_lives));
	assert_true(sandbox_in_child(is_refused_elsewhere_while_it_lives));
	assert_int_equal(pinned_program(), program);
	lb_graft_table_close(t, false);
	expect_nothing_left();
}

/* Runs <test> in our network namespace, but with another BPF file system. */
static bool beside_us(bool (*test)(void))
{
	return !unshare(CLONE_NEWNS) && !mount("bpf", LB_PIN_ROOT, "bpf", 0, "mode=0700") && test();
}

static bool is_refused_beside_us(void)
{
	return beside_us(is_refused_while_it_lives);
}

static bool unloads_nothing(void)
{
	return lb_graft_table_unload(INSTANCE) == -EPERM;
}

static bool unloads_nothing_beside_us(void)
{
	return beside_us(unloads_nothing);
}

static bool begins_anew_beside_us(void)
{
	return beside_us(begins_anew);
}

static void a_second_daemon_on_one_network_is_refused_wherever_its_pins_are(void **state)
{
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	assert_true(sandbox_in_child(is_refused_beside_us));
	assert_true(sandbox_in_child(unloads_nothing_beside_us));
	assert_int_equal(program_at(t, "lo"), program_of(t->load.prog_fd));
	lb_graft_table_close(t, false);
	expect_nothing_left();
	assert_true(sandbox_in_child(begins_anew_beside_us));
}

/*
 * Claims the daemon's name as another user, as any user of the host can. The daemon must start all
 * the same.
 */
static bool takes_the_name(void)
{
	char note[192];
	int fd;

	return !seteuid(65534) && !lb_graft_home_claim(NAME, &fd, note, sizeof(note)) && fd >= 0 &&
	       !seteuid(0) && !lb_graft_home_claim(NAME, &fd, note, sizeof(note)) && fd < 0 &&
	       begins_anew();
}

static void a_name_that_another_user_has_taken_keeps_nobody_out(void **state)
{
	sandbox_required();
	assert_true(sandbox_in_child(takes_the_name));
	assert_int_equal(lb_graft_table_unload(INSTANCE), 0);
	expect_nothing_left();
}

static bool die_as_an_earlier_version(void)
{
	return die_with_a_graft_at(true);
}

static void tables_of_another_network_namespace_are_not_adopted(void **state)
{
	struct lb_graft_table_report report;

	sandbox_required();
	assert_true(sandbox_in_child(die_as_an_earlier_version));
	/* Tables of an earlier version do not say which network namespace owns them, but the
	 * attached filters show it. */
	assert_int_equal(unlink(PINS "/" LB_GRAFT_HOME), 0);
	assert_true(sandbox_in_child(is_refused_unnamed_elsewhere));
	lb_graft_table_close(open_as(&opts, &report), true);
	assert_true(report.adopted);
	assert_true(sandbox_in_child(begins_anew_elsewhere));
	assert_int_equal(lb_graft_table_unload(INSTANCE), 0);
	expect_nothing_left();
}

/*
 * A file system was mounted over the pins, and the previous daemon is of a version that did not use
 * tcx.
 */
static void a_takeover_that_finds_no_tables_touches_nothing(void **state)
{
	struct lb_graft_table_opts beside = opts;
	struct lb_graft_table_report report;
	struct lb_graft_table *t, *next;
	uint32_t program;

	sandbox_required();
	t = open_or_fail();
	t->attacher.no_tcx = true;
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	program = program_at(t, "lo");
	lb_graft_table_entry(t, 3)->stage = LB_GRAFT_FULL;
	assert_int_equal(mount("bpf", LB_PIN_ROOT, "bpf", 0, "mode=0700"), 0);
	beside.beside = true;
	assert_int_equal(lb_graft_table_open(&next, &beside, &report), -ESTALE);
	assert_true(report.lost);
	assert_non_null(strstr(report.detail, "are not in " PINS));
	assert_int_equal(program_at(t, "lo"), program);

	/* The new daemon finds the tables through the descriptors that the previous daemon hands
	 * over. */
	beside.root_fd = dup(lb_graft_table_pins_fd(t, true));
	beside.dir_fd = dup(lb_graft_table_pins_fd(t, false));
	next = open_as(&beside, &report);
	assert_true(report.adopted);
	assert_int_equal(lb_graft_table_entry(next, 3)->stage, LB_GRAFT_FULL);
	lb_graft_table_hand_over(t);
	assert_int_equal(lb_graft_table_attach(next, NULL, 0), 0);
	lb_graft_table_close(t, true);
	lb_graft_table_close(next, false);
	assert_int_equal(umount2(LB_PIN_ROOT, 0), 0);
	expect_nothing_left();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(tables_of_a_living_daemon_are_not_taken),
		cmocka_unit_test(a_second_daemon_on_one_network_is_refused_wherever_its_pins_are),
		cmocka_unit_test(a_name_that_another_user_has_taken_keeps_nobody_out),
		cmocka_unit_test(tables_of_another_network_namespace_are_not_adopted),
		cmocka_unit_test(a_takeover_that_finds_no_tables_touches_nothing),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
