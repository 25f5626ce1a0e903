/* SPDX-License-Identifier: MIT */
/* A daemon without root sees the tables of legacy iptables, and creates none by looking. */
#include "kernel/legacy_tables.h"

#include <sys/fsuid.h>

#include "host/iptables.h"
#include "sandbox.h"

#define NOBODY 65534

struct seen {
	bool accepts_all, has_rules, has_nat;
};

/* Another user for files keeps the capabilities for BPF and the network. */
static struct seen look(void)
{
	struct seen seen;

	setfsuid(NOBODY);
	lb_legacy_tables_open();
	assert_false(lb_iptables_are_hidden());
	seen = (struct seen){lb_iptables_accepts_all(), lb_iptables_has_rules(),
			     lb_iptables_may_have_nat()};
	setfsuid(0);
	return seen;
}

static void chains_of_nftables_are_no_tables(void **state)
{
	struct seen seen;

	sandbox_required();
	sandbox_run("nft 'add table inet t; "
		    "add chain inet t raw { type filter hook output priority -300; }; "
		    "add chain inet t mangle { type route hook output priority -150; }; "
		    "add chain inet t nat { type nat hook output priority -100; }; "
		    "add chain inet t filter { type filter hook output priority 0; }; "
		    "add rule inet t filter ct state invalid drop'");
	seen = look();
	assert_true(seen.accepts_all && !seen.has_rules && !seen.has_nat);
	sandbox_run("! grep . /proc/net/ip_tables_names /proc/net/ip6_tables_names");
}

static void a_rule_in_any_table_is_seen(void **state)
{
	static const char *const tables[] = {"filter", "mangle", "raw", "security", "nat"};
	char command[128];

	sandbox_required();
	for (size_t i = 0; i < 2 * LB_ARRAY_SIZE(tables); i++) {
		const char *tool = i % 2 ? "ip6tables-legacy" : "iptables-legacy";
		struct seen seen;

		snprintf(command, sizeof(command), "%s -t %s -A OUTPUT -j ACCEPT", tool,
			 tables[i / 2]);
		sandbox_run(command);
		seen = look();
		assert_true(!seen.accepts_all && seen.has_rules);
		assert_int_equal(seen.has_nat, !strcmp(tables[i / 2], "nat"));
		snprintf(command, sizeof(command), "%s -t %s -F", tool, tables[i / 2]);
		sandbox_run(command);
		seen = look();
		assert_true(seen.accepts_all && !seen.has_rules);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(chains_of_nftables_are_no_tables),
		cmocka_unit_test(a_rule_in_any_table_is_seen),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
