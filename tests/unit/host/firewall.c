/* SPDX-License-Identifier: MIT */
/* firewall: what rules of nftables add to the facts, and when these are read again. */
#include "host/firewall.h"

#include "base/cleanup.h"
#include "sandbox.h"

#define ALL (LB_FIREWALL_NAT | LB_FIREWALL_LOOPBACK | LB_FIREWALL_SOURCES | LB_FIREWALL_PORTS)

#define AT(hook, rules) "chain at_" hook " { type filter hook " hook " priority 0; " rules "; }; "
#define SUB             "chain sub { ip saddr 10.0.0.1 tcp dport 80 notrack; }; "

static void load(const char *chains)
{
	char command[512];

	snprintf(command, sizeof(command), "nft 'flush ruleset; table inet t { %s }'", chains);
	sandbox_run(command);
}

static void assert_ports(const struct lb_port_set *set, const char *expected)
{
	char text[64];

	lb_port_set_print(set, 0, text, sizeof(text));
	assert_string_equal(text, expected);
}

static void each_question_sees_only_the_rules_that_its_packets_reach(void **state)
{
	static const struct {
		const char *chains, *special, *zoned;
		uint32_t sources;
	} rows[] = {
		{SUB AT("output", "jump sub"), "80", "80", LB_FIREWALL_IPV4},
		{SUB AT("output", "meta mark vmap { 1 : jump sub }"), "80", "80", LB_FIREWALL_IPV4},
		{SUB AT("output", "oif != lo jump sub"), "80", "", LB_FIREWALL_IPV4},
		{SUB AT("output", "meta l4proto udp jump sub"), "", ""},
		{SUB AT("output", "meta skuid != 0 jump sub"), "80", "80"},
		{SUB AT("output", "meta skuid != 1 jump sub"), "80", "80", LB_FIREWALL_IPV4},
		{SUB AT("output", "meta skuid 0 jump sub"), "80", "80", LB_FIREWALL_IPV4},
		{SUB AT("prerouting", "jump sub"), "", "80"},
		{SUB AT("forward", "jump sub"), "", ""},
		{SUB "chain n { type nat hook output priority 0; jump sub; };", "80", ""},
		{AT("input", "tcp sport > 99 drop"), "0-99", ""},
		{AT("output", "ip saddr 127.0.0.1 tcp dport { 1, 5 } drop"), "0-65535", ""},
	};
	struct lb_firewall f = {};

	sandbox_required();
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++) {
		load(rows[i].chains);
		assert_true(lb_firewall_follow(&f, ALL));
		assert_int_equal(f.err, 0);
		assert_ports(&f.facts.ports.special, rows[i].special);
		assert_ports(&f.facts.loopback.zoned, rows[i].zoned);
		assert_int_equal(f.facts.sources, rows[i].sources);
		assert_int_equal(f.facts.nat, strstr(rows[i].chains, "type nat") != NULL);
	}
}

/* <expected> has a digit for each of lo, eth0 and eth10: its set of families. */
static void assert_clamps(const char *expected, const char *rules)
{
	static const char *const names[] = {"lo", "eth0", "eth10"};
	struct lb_firewall f = {};
	struct lb_clamps clamps;
	char found[4] = "000";

	lb_firewall_follow(&f, LB_FIREWALL_CLAMPS);
	lb_firewall_clamps(&f, &clamps);
	for (uint32_t i = 0; i < LB_ARRAY_SIZE(names); i++)
		for (int ipv6 = 0; ipv6 < 2; ipv6++)
			if (lb_clamps_cover(&clamps, ipv6, i + 1, names[i]))
				found[i] += (char)(1 << ipv6);
	if (strcmp(found, expected) != 0)
		fail_msg("%s instead of %s: %s", found, expected, rules);
}

#define SET "tcp option maxseg size set "

static void clamps_of_nftables_count_for_their_interfaces(void **state)
{
	static const char *const rows[][2] = {
		{"333", AT("postrouting", SET "1300")},
		{"030", AT("output", "oifname eth0 " SET "1300")},
		{"000", AT("output", "oifname eth1 " SET "1300")},
		{"033", AT("prerouting", "iifname \"eth*\" " SET "1300")},
		{"300", AT("input", "iif lo " SET "1300")},
		{"333", AT("output", "oifname != eth0 " SET "1300")},
		{"333", "chain sub { " SET "1300; }; " AT("output", "jump sub")},
		{"000", "chain sub { " SET "1300; }; " AT("forward", "jump sub")},
		{"000", AT("postrouting", SET "rt mtu")},
		{"000", AT("input", "tcp option maxseg size 1-500 drop")},
	};

	sandbox_required();
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++) {
		load(rows[i][1]);
		assert_clamps(rows[i][0], rows[i][1]);
	}
	load("");
}

#define TCPMSS " -p tcp --tcp-flags SYN,RST SYN -j TCPMSS "

static void clamps_of_both_kinds_of_iptables_count_alike(void **state)
{
	static const char *const steps[][3] = {
		{"000", "ip", "-A FORWARD" TCPMSS "--set-mss 1300"},
		{"000", "ip", "-A POSTROUTING" TCPMSS "--clamp-mss-to-pmtu"},
		{"000", "ip", "-A OUTPUT -o eth1" TCPMSS "--set-mss 1300"},
		{"020", "ip6", "-A PREROUTING -i eth0" TCPMSS "--set-mss 1300"},
		{"020", "ip", "-N sub"},
		{"020", "ip", "-A sub -o eth+" TCPMSS "--set-mss 1300"},
		{"020", "ip", "-A FORWARD -j sub"},
		{"031", "ip", "-A POSTROUTING -j sub"},
		{"233", "ip6", "-A OUTPUT ! -o eth0" TCPMSS "--set-mss 1300"},
		{"222", "ip", "-F"},
		{"000", "ip6", "-F"},
	};
	char command[256];

	sandbox_required();
	for (int legacy = 0; legacy < 2; legacy++) {
		for (size_t i = 0; i < LB_ARRAY_SIZE(steps); i++) {
			snprintf(command, sizeof(command), "%stables-%s -t mangle %s", steps[i][1],
				 legacy ? "legacy" : "nft", steps[i][2]);
			sandbox_run(command);
			assert_clamps(steps[i][0], command);
		}
	}
}

static void a_generation_is_read_again_only_for_other_questions(void **state)
{
	struct lb_firewall f = {};

	sandbox_required();
	load(SUB AT("output", "jump sub"));
	assert_true(lb_firewall_follow(&f, LB_FIREWALL_NAT));
	assert_false(lb_firewall_follow(&f, LB_FIREWALL_NAT));
	assert_true(lb_firewall_follow(&f, LB_FIREWALL_PORTS));
	assert_ports(&f.facts.ports.special, "80");
}

static void a_change_during_a_reading_gives_the_worst_facts_until_the_next_one(void **state)
{
	struct lb_firewall f = {};

	sandbox_required();
	load(SUB AT("output", "jump sub"));
	assert_true(lb_firewall_is_outdated(&f, ALL));
	load(SUB);
	lb_firewall_read(&f);
	assert_ports(&f.facts.ports.special, "0-65535");
	assert_int_equal(f.facts.sources, LB_FIREWALL_BOTH);
	assert_true(lb_firewall_follow(&f, ALL));
	assert_ports(&f.facts.ports.special, "");
	assert_int_equal(f.facts.sources, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_question_sees_only_the_rules_that_its_packets_reach),
		cmocka_unit_test(clamps_of_nftables_count_for_their_interfaces),
		cmocka_unit_test(clamps_of_both_kinds_of_iptables_count_alike),
		cmocka_unit_test(a_generation_is_read_again_only_for_other_questions),
		cmocka_unit_test(
			a_change_during_a_reading_gives_the_worst_facts_until_the_next_one),
	};

	return cmocka_run_group_tests(tests, sandbox_try_network, NULL);
}
