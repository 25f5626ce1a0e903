/* SPDX-License-Identifier: MIT */
/* Which hosts are wrong for shared and floating addresses, and which command mends them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "service/setup_faults.h"

enum { LO = 1, FRONT, BACK, DUMMY, VMAC };

static struct lb_netlink_iface ifaces[] = {
	{.ifindex = LO, .name = "lo", .loopback = true, .framed = true},
	{.ifindex = FRONT, .name = "eth0", .framed = true},
	{.ifindex = BACK, .name = "eth1.7", .framed = true},
	{.ifindex = DUMMY, .name = "vips", .framed = true, .kind = "dummy"},
	{.ifindex = VMAC,
	 .name = "vrrp.51",
	 .framed = true,
	 .kind = "macvlan",
	 .lower = FRONT,
	 .mac = {0, 0, 0x5e, 0, 1, 51}},
};
static struct lb_assignment assigned[16];
static struct lb_addr shared[2], sources[1];
static struct lb_setup_host host;
static struct lb_setup_needs needs;
static struct lb_copies_report copies;
static unsigned int grace_s; /* of the last fault */
static const char *sysctls;  /* such as "all/arp_ignore=1 eth0/arp_announce=2"; others are 0 */

static int read_sysctl(const char *name, int otherwise)
{
	const char *key = name + strlen("net/ipv4/conf/"), *at = strstr(sysctls, key);

	return at ? (int)strtol(at + strlen(key) + 1, NULL, 10) : 0;
}

static struct lb_addr address(const char *text)
{
	struct lb_addr a;

	assert_int_equal(lb_addr_parse_host(strchr(text, ':') ? AF_INET6 : AF_INET, text, &a), 0);
	return a;
}

static struct lb_assignment *assign(uint32_t ifindex, const char *text, uint8_t bits)
{
	struct lb_assignment *a = &assigned[host.assigned_count++];

	*a = (struct lb_assignment){.addr = address(text), .ifindex = ifindex};
	a->network = (struct lb_scope){.family = (uint8_t)a->addr.sa.sa_family, .bits = bits};
	if (a->network.family == AF_INET)
		a->network.addr[0] = a->addr.in4.sin_addr.s_addr;
	else
		memcpy(a->network.addr, &a->addr.in6.sin6_addr, sizeof(a->network.addr));
	return a;
}

static void share(const char *text)
{
	shared[needs.shared_count++] = address(text);
}

static int begin(void **state)
{
	host = (struct lb_setup_host){.ifaces = ifaces,
				      .ifaces_count = LB_ARRAY_SIZE(ifaces) - 1,
				      .assigned = assigned,
				      .sysctl = read_sysctl};
	needs = (struct lb_setup_needs){.shared = shared, .sources = sources};
	copies = (struct lb_copies_report){.peers = {{.name = "lb-2"}}};
	sysctls = "";
	assign(LO, "127.0.0.1", 8);
	assign(FRONT, "10.0.0.1", 24);
	assign(FRONT, "fd00::1", 64);
	assign(BACK, "10.1.0.1", 24);
	return 0;
}

/* Returns the remedies of all faults, each with a semicolon behind it. */
static const char *remedies(void)
{
	struct lb_setup_faults found = {};
	static char text[1024];
	int len = 0;

	text[0] = '\0';
	lb_setup_find_faults(&host, &needs, &copies, &found);
	for (size_t i = 0; i < found.count; i++) {
		len += snprintf(text + len, sizeof(text) - (size_t)len, "%s;",
				found.all[i].fault.remedy);
		grace_s = found.all[i].grace_s;
	}
	free(found.all);
	return text;
}

static void master_and_backup_have_the_same_faults(void **state)
{
	static const char all[] = "sysctl -w net.ipv4.conf.eth0.arp_ignore=1;"
				  "sysctl -w net.ipv4.conf.eth0.arp_announce=2;"
				  "ip address add 10.0.0.100/32 dev lo;";

	share("10.0.0.100");
	assert_string_equal(remedies(), all);
	assign(FRONT, "10.0.0.100", 24);
	assert_string_equal(remedies(), all);
	assign(LO, "10.0.0.100", 32);
	sysctls = "all/arp_ignore=1 eth0/arp_announce=2";
	assert_string_equal(remedies(), "");
}

static void an_address_outside_the_networks_needs_no_sysctl(void **state)
{
	struct lb_scope block = {AF_INET, 24, {htonl(0xc0000200)}};

	share("192.0.2.10");
	assert_string_equal(remedies(), "ip address add 192.0.2.10/32 dev lo;");
	host.local = &block;
	host.local_count = 1;
	assert_string_equal(remedies(), "");
	host.local_count = 0;
	assign(DUMMY, "192.0.2.10", 24);
	assert_string_equal(remedies(), "");
}

static void the_higher_value_of_all_and_the_interface_holds(void **state)
{
	struct lb_assignment *on_lo = assign(LO, "10.1.0.100", 32);

	share("10.1.0.100");
	share("10.1.0.100");
	sysctls = "eth0/arp_ignore=1 all/arp_announce=1 eth1.7/arp_announce=2";
	assert_string_equal(remedies(), "sysctl -w net.ipv4.conf.eth1/7.arp_ignore=1;");
	sysctls = "all/arp_ignore=3 eth1.7/arp_ignore=1 all/arp_announce=1";
	assert_string_equal(remedies(), "sysctl -w net.ipv4.conf.all.arp_ignore=1;"
					"sysctl -w net.ipv4.conf.eth1/7.arp_announce=2;");
	on_lo->host_scope = true;
	assert_string_equal(remedies(), "sysctl -w net.ipv4.conf.eth1/7.arp_announce=2;");
	sysctls = "eth1.7/arp_ignore=-1 eth1.7/arp_announce=-1";
	assert_string_equal(remedies(), "");
}

static void ipv6_needs_only_the_address(void **state)
{
	share("fd00::100");
	assert_string_equal(remedies(), "ip address add fd00::100/128 dev lo;");
	assign(LO, "fd00::100", 128);
	assert_string_equal(remedies(), "");
	assign(FRONT, "fd00::100", 64)->duplicate = true;
	assert_string_equal(remedies(), ";");
}

static void the_prefix_of_a_real_network_does_not_belong_on_lo(void **state)
{
	sysctls = "all/arp_ignore=1 all/arp_announce=2";
	share("10.0.0.100");
	assign(LO, "10.0.0.100", 24);
	assert_string_equal(remedies(), "ip address add 10.0.0.100/32 dev lo && "
					"ip address del 10.0.0.100/24 dev lo;");
}

static void a_virtual_mac_address_needs_a_loose_reverse_path(void **state)
{
	host.ifaces_count++;
	share("10.0.0.100");
	assign(LO, "10.0.0.100", 32);
	sysctls = "all/arp_ignore=1 eth0/arp_announce=2 all/rp_filter=1";
	assert_string_equal(remedies(), "sysctl -w net.ipv4.conf.vrrp/51.rp_filter=2;");
	assign(VMAC, "10.0.0.100", 24);
	assert_string_equal(remedies(), "sysctl -w net.ipv4.conf.vrrp/51.rp_filter=2;");
	sysctls = "eth0/arp_ignore=1 eth0/arp_announce=2 eth0/rp_filter=1";
	assert_string_equal(remedies(), "sysctl -w net.ipv4.conf.vrrp/51.arp_ignore=1;");
}

static void a_source_may_be_absent_but_not_on_lo(void **state)
{
	sources[needs.sources_count++] = address("10.1.0.101");
	assert_string_equal(remedies(), "");
	assign(BACK, "10.1.0.101", 24);
	assert_string_equal(remedies(), "");
	assign(LO, "10.1.0.101", 32);
	assert_string_equal(remedies(), "ip address del 10.1.0.101/32 dev lo;");
}

static void a_source_belongs_on_one_node_and_at_last_on_its_own(void **state)
{
	struct lb_copies_source_report *source = &copies.sources[copies.sources_count++];

	source->home = -1;
	lb_ip_map(source->addr, address("10.1.0.102").in4.sin_addr.s_addr);
	assert_string_equal(remedies(), "");
	source->is_home = true;
	assert_string_equal(remedies(), ";");
	assert_int_equal(grace_s, 20);
	copies.leaving = true;
	assert_string_equal(remedies(), "");
	source->home = 0;
	assert_string_equal(remedies(), ";");
	assert_int_equal(grace_s, 0);
	source->is_home = false;
	source->state = LB_COPIES_SOURCE_HERE;
	assign(BACK, "10.1.0.102", 24);
	assert_string_equal(remedies(), "ip address del 10.1.0.102/24 dev eth1.7;");
	assert_int_equal(grace_s, 5);
	source->holder = -1;
	assert_string_equal(remedies(), "");
	assign(LO, "10.1.0.102", 32);
	assert_string_equal(remedies(), "ip address del 10.1.0.102/32 dev lo;");
	assert_int_equal(grace_s, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(master_and_backup_have_the_same_faults, begin),
		cmocka_unit_test_setup(an_address_outside_the_networks_needs_no_sysctl, begin),
		cmocka_unit_test_setup(the_higher_value_of_all_and_the_interface_holds, begin),
		cmocka_unit_test_setup(ipv6_needs_only_the_address, begin),
		cmocka_unit_test_setup(the_prefix_of_a_real_network_does_not_belong_on_lo, begin),
		cmocka_unit_test_setup(a_virtual_mac_address_needs_a_loose_reverse_path, begin),
		cmocka_unit_test_setup(a_source_may_be_absent_but_not_on_lo, begin),
		cmocka_unit_test_setup(a_source_belongs_on_one_node_and_at_last_on_its_own, begin),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
