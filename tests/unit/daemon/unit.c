/* SPDX-License-Identifier: MIT */
/* What the shipped unit and its drop-ins say about the daemon's files. */
#include "daemon/unit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#define LIB "$R/lib/systemd/system/layer4-lb.service"
#define ETC "$R/etc/systemd/system/layer4-lb.service"

/* Installs the shipped unit, runs <command>, and reads the result. */
static json_t *unit_after(const char *command)
{
	char root[] = "/tmp/lb-unit-XXXXXX";
	json_t *unit;

	assert_int_equal(setenv("R", mkdtemp(root), 1), 0);
	assert_int_equal(system("mkdir -p " LIB ".d " ETC ".d; cp systemd/layer4-lb.service " LIB),
			 0);
	assert_int_equal(system(command), 0);
	unit = lb_unit_read(root);
	assert_int_equal(system("rm -r $R"), 0);
	return unit;
}

static void the_shipped_unit_has_a_sandbox(void **state)
{
	json_auto_t *unit = unit_after("true");

	assert_string_equal(lb_unit_user(unit), "layer4-lb");
	assert_null(lb_unit_group(unit, 0));
	assert_string_equal(lb_unit_folder(unit), "/");
	assert_string_equal(lb_unit_config(unit), "/etc/layer4-lb/lb.yaml");
	assert_string_equal(lb_unit_hides(unit, "/home"), "ProtectHome");
	assert_string_equal(lb_unit_hides(unit, "/var/tmp/key"), "PrivateTmp");
	assert_string_equal(lb_unit_hides(unit, "/etc/lb-kube/token"), "InaccessiblePaths");
	assert_null(lb_unit_hides(unit, "/homepage/key"));
	assert_string_equal(lb_unit_protects(unit, "/var/log/layer4-lb.log"), "ProtectSystem");
	assert_null(lb_unit_protects(unit, "/var/log/layer4-lb/a/log"));
	assert_true(lb_unit_makes(unit, "/var/log/layer4-lb"));
	assert_false(lb_unit_makes(unit, "/var/log/layer4-lb/a"));
	assert_false(lb_unit_makes(unit, "/"));
}

static void without_a_unit_only_the_user_is_known(void **state)
{
	json_auto_t *unit = unit_after("rm " LIB "; echo PrivateTmp=yes >" ETC ".d/a.conf");

	assert_string_equal(lb_unit_user(unit), "layer4-lb");
	assert_null(lb_unit_folder(unit));
	assert_null(lb_unit_config(unit));
	assert_null(lb_unit_hides(unit, "/tmp/key"));
	assert_null(lb_unit_protects(unit, "/etc/log"));
}

static void a_unit_in_etc_replaces_the_shipped_one(void **state)
{
	json_auto_t *unit = unit_after("echo 'ExecStart=lb --config=/opt/lb.yaml' >" ETC);

	assert_string_equal(lb_unit_user(unit), "root");
	assert_string_equal(lb_unit_config(unit), "/opt/lb.yaml");
	assert_null(lb_unit_hides(unit, "/tmp/key"));
}

static void drop_ins_apply_in_the_order_of_their_names(void **state)
{
	json_auto_t *unit = unit_after(
		"echo User=a >" ETC ".d/1.conf; echo User=b >" LIB ".d/2.conf;"
		"echo Group=hidden >" LIB ".d/1.conf; echo User=c >" ETC ".d/3.conf.bak;"
		"printf '%s\\n' 'PrivateTmp = no' ProtectHome=read-only '#User=d' = "
		"InaccessiblePaths="
		" 'ReadWritePaths=-/srv/a/ \\' '  \"/srv/b\"' ReadOnlyPaths=/srv/b/c"
		" BindPaths=/data:/mnt/d:rbind SupplementaryGroups=adm >" ETC ".d/4.conf");

	assert_string_equal(lb_unit_user(unit), "b");
	assert_string_equal(lb_unit_group(unit, 0), "adm");
	assert_null(lb_unit_hides(unit, "/tmp/key"));
	assert_null(lb_unit_hides(unit, "/run/user/0/key"));
	assert_null(lb_unit_hides(unit, "/etc/lb-kube/token"));
	assert_string_equal(lb_unit_protects(unit, "/run/user/0/log"), "ProtectHome");
	assert_null(lb_unit_protects(unit, "/srv/a/log"));
	assert_null(lb_unit_protects(unit, "/srv/b/log"));
	assert_string_equal(lb_unit_protects(unit, "/srv/b/c/log"), "ReadOnlyPaths");
	assert_true(lb_unit_binds(unit, "/mnt/d/key"));
	assert_false(lb_unit_binds(unit, "/data/key"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_shipped_unit_has_a_sandbox),
		cmocka_unit_test(without_a_unit_only_the_user_is_known),
		cmocka_unit_test(a_unit_in_etc_replaces_the_shipped_one),
		cmocka_unit_test(drop_ins_apply_in_the_order_of_their_names),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
