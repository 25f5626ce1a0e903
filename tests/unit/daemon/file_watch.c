/* SPDX-License-Identifier: MIT */
/* When `reload_on_change` reloads, with real files and a simulated clock. */
#include "daemon/file_watch.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "config/load.h"
#include "config/notices.h"

#define RULE(keys)                                                                          \
	"echo 'rules: [{name: r, listen: \":1\", backends: [\"192.0.2.1:1\"], " keys "}]' " \
	">d/r.yaml"
#define BAN "echo 192.0.2.9 >>deny"

static char folder[64];
static struct lb_config *config;
static struct lb_file_watch *watch;
static uint64_t now_ms = 1;

static void shell(const char *command)
{
	assert_int_equal(system(command), 0);
}

/* Does what the daemon does. The command <meanwhile> runs when the files have been read. */
static void reload(const char *meanwhile)
{
	struct lb_config_notices notices = {0};
	struct lb_config_trace trace = {0};
	struct lb_config *fresh = NULL;

	lb_file_watch_reset(watch);
	(void)lb_config_load_from(&fresh,
				  &(struct lb_config_origin){.path = "lb.yaml", .trace = &trace},
				  NULL, &notices);
	if (meanwhile)
		shell(meanwhile);
	lb_file_watch_adopt(watch, &trace);
	lb_config_trace_fini(&trace);
	lb_config_notices_fini(&notices);
	lb_config_free(&fresh);
}

/* Returns the number of reloads in the next <ms>. */
static unsigned int reloads_in(uint64_t ms)
{
	unsigned int count = 0;

	for (uint64_t end = now_ms + ms; now_ms < end; now_ms++) {
		if (!lb_file_watch_look(watch, now_ms))
			continue;
		reload(NULL);
		count++;
	}
	return count;
}

static unsigned int reloads_after(const char *command)
{
	shell(command);
	return reloads_in(1000);
}

static int setup(void **state)
{
	struct lb_config_notices notices = {0};

	snprintf(folder, sizeof(folder), "/tmp/lb-file-watch-XXXXXX");
	assert_non_null(mkdtemp(folder));
	assert_int_equal(chdir(folder), 0);
	shell("mkdir d; echo '{reload_on_change: true, include: d}' >lb.yaml;" BAN);
	shell(RULE("deny_list_file: deny"));
	assert_int_equal(lb_config_load(&config, "lb.yaml", NULL, &notices), 0);
	lb_config_notices_fini(&notices);
	return lb_file_watch_open(&watch, config);
}

static int teardown(void **state)
{
	char command[96];

	lb_file_watch_close(&watch);
	lb_config_free(&config);
	snprintf(command, sizeof(command), "rm -r %s", folder);
	return chdir("/") || system(command);
}

static void each_change_of_a_named_file_causes_one_reload(void **state)
{
	const char *const changes[] = {
		BAN,
		": >deny",
		"chmod 400 deny",
		"rm -f deny",
		"mkdir 1 2; touch 1/f 2/f; ln -s 1 data; ln -s data/f deny",
		"ln -s 2 next; mv -T next data",
		"mv 2 3; mv 1 2",
		"rm deny; ln 3/f deny",
		"rm deny; echo 192.0.2.9 >deny",
		"sleep 0.02; echo 192.0.2.8 >new; touch -r deny new; cp -p new deny",
	};

	assert_int_equal(reloads_in(1000), 0);
	for (size_t i = 0; i < sizeof(changes) / sizeof(changes[0]); i++)
		assert_int_equal(reloads_after(changes[i]), 1);
}

static void a_change_during_the_start_counts(void **state)
{
	lb_file_watch_close(&watch);
	shell(BAN);
	assert_int_equal(lb_file_watch_open(&watch, config), 0);
	assert_int_equal(reloads_in(1000), 1);
}

static void a_change_during_a_reload_counts_and_one_before_it_does_not(void **state)
{
	shell(BAN);
	reload(NULL);
	assert_int_equal(reloads_in(1000), 0);
	reload(BAN);
	assert_int_equal(reloads_in(1000), 1);
	shell(RULE("deny_list_file: missing"));
	reload("touch missing");
	assert_int_equal(reloads_in(1000), 1);
}

static void an_include_that_is_spelled_with_an_escape_is_followed(void **state)
{
	assert_int_equal(reloads_after("mkdir e; printf '%s' '\"\\x69nclude\": ../e' >d/z.yaml"),
			 1);
	assert_int_equal(reloads_after("echo '# new' >e/a.yaml"), 1);
	assert_int_equal(reloads_in(1000), 0);
}

static void the_files_of_a_refused_configuration_are_watched(void **state)
{
	assert_int_equal(reloads_after(RULE("tls: {cert: new/site.pem}")), 1);
	assert_int_equal(reloads_after(BAN), 0);
	assert_int_equal(reloads_after("mkdir new; echo text >new/site.pem"), 1);
}

static void an_emptied_configuration_is_no_change(void **state)
{
	assert_int_equal(reloads_after(": >d/r.yaml"), 0);
	assert_int_equal(reloads_after(": >lb.yaml;" BAN), 0);
}

static void other_files_in_the_folders_delay_nothing(void **state)
{
	shell(BAN);
	for (int i = 0; i < 5; i++) {
		shell("mktemp -p . >>log; mktemp -p d >>d/log");
		assert_int_equal(reloads_in(200), i == 1);
	}
}

static void a_file_that_keeps_changing_is_read_after_two_seconds(void **state)
{
	for (int i = 0; i < 12; i++) {
		shell(BAN);
		assert_int_equal(reloads_in(200), i == 10);
	}
}

static void a_writer_has_ten_seconds_to_close_its_file(void **state)
{
	FILE *f = fopen("deny", "we");

	assert_non_null(f);
	assert_int_equal(reloads_in(10000), 0);
	assert_int_equal(reloads_in(1000), 1);
	fputs("192.0.2.1", f);
	fflush(f);
	assert_int_equal(reloads_in(5000), 0);
	fclose(f);
	assert_int_equal(reloads_in(1000), 1);
}

static void assert_waits_for_writer(const char *path, const char *text)
{
	FILE *f = fopen(path, "we");

	assert_non_null(f);
	fputs(text, f);
	fflush(f);
	assert_int_equal(reloads_in(5000), 0);
	fclose(f);
	assert_int_equal(reloads_in(1000), 1);
}

static void the_writer_of_a_new_file_is_waited_for(void **state)
{
	shell("rm deny");
	assert_waits_for_writer("deny", "");
	shell("for i in $(seq 70); do ln -s none link$i; done; mv deny old");
	assert_waits_for_writer("deny", "192.0.2.1");
	assert_int_equal(reloads_after("mkdir far; ln -sf far/list deny"), 1);
	assert_waits_for_writer("far/list", "192.0.2.1");
	assert_int_equal(reloads_after("rm d/r.yaml"), 1);
	assert_waits_for_writer("d/new.yaml", "rules: []");
}

static void the_writer_of_another_file_is_not_waited_for(void **state)
{
	FILE *f = fopen("d/deny", "we");

	assert_non_null(f);
	assert_int_equal(reloads_after(BAN), 1);
	fclose(f);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(each_change_of_a_named_file_causes_one_reload),
		TEST(a_change_during_the_start_counts),
		TEST(a_change_during_a_reload_counts_and_one_before_it_does_not),
		TEST(an_include_that_is_spelled_with_an_escape_is_followed),
		TEST(the_files_of_a_refused_configuration_are_watched),
		TEST(an_emptied_configuration_is_no_change),
		TEST(other_files_in_the_folders_delay_nothing),
		TEST(a_file_that_keeps_changing_is_read_after_two_seconds),
		TEST(a_writer_has_ten_seconds_to_close_its_file),
		TEST(the_writer_of_a_new_file_is_waited_for),
		TEST(the_writer_of_another_file_is_not_waited_for),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
