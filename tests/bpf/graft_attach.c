/* SPDX-License-Identifier: MIT */
/* graft_attach, links, netlink, graft_route, ipsec: where the program is attached, and routes. */
#include <libmnl/libmnl.h>

#include "graft.h"
#include "host/ip_rules.h"

/* --- filters ---------------------------------------------------------------------------------- */

static void filters_of_others_survive_close_and_unload(void **state)
{
	struct lb_graft_table *t;

	sandbox_required();
	attach_somebody("lbx");
	t = open_or_fail();
	attach_foreign_filter("lbx", LB_GRAFT_ABI); /* has our handle, so it is replaced */
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	assert_int_equal(filters("lbx").ours, 1);
	assert_int_equal(program_at(t, "lbx"), program_of(t->load.prog_fd));
	lb_graft_table_close(t, false);
	assert_int_equal(filters("lbx").ours, 0);
	assert_int_equal(filters("lbx").others, 1);

	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	lb_graft_table_close(t, true);
	assert_int_equal(lb_graft_table_unload(INSTANCE), 0);
	assert_int_equal(filters("lbx").ours, 0);
	assert_int_equal(filters("lbx").others, 1);
	expect_nothing_left();
}

static void instances_do_not_touch_each_others_filters(void **state)
{
	struct lb_graft_table_opts o = opts;
	struct lb_graft_table_report report;
	struct lb_graft_table *one, *other;

	sandbox_required();
	o.instance = NULL;
	one = open_or_fail();
	other = open_as(&o, &report);
	assert_int_equal(lb_graft_table_attach(one, NULL, 0), 0);
	assert_int_equal(lb_graft_table_attach(other, NULL, 0), 0);
	assert_int_equal(filters("lo").ours, 2);
	lb_graft_table_close(one, true);
	assert_int_equal(filters("lo").ours, 2);
	assert_int_equal(lb_graft_table_unload(INSTANCE), 0);
	assert_int_equal(filters("lo").ours, 1);
	assert_int_equal(program_at(other, "lo"), program_of(other->load.prog_fd));
	lb_graft_table_close(other, false);
	assert_int_equal(filters("lo").ours, 0);
}

/* --- interfaces ------------------------------------------------------------------------------- */

static void interfaces_with_an_address_are_attached_and_the_others_not(void **state)
{
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	expect_attached(t, "lo, lbx");
	assert_int_equal(filters("lby").ours, 0);
	sandbox_run("ip addr add 10.9.1.1/24 dev lby");
	follow(t);
	assert_int_equal(filters("lby").ours, 1);
	/* Without an address the program stays attached, because addresses may come back. */
	sandbox_run("ip addr del 10.9.1.1/24 dev lby");
	follow(t);
	assert_int_equal(filters("lby").ours, 1);
	lb_graft_table_close(t, false);
	assert_int_equal(filters("lby").ours, 0);
}

static void a_global_ipv6_address_counts_and_a_link_local_one_does_not(void **state)
{
	struct lb_graft_table *t;

	sandbox_required();
	sandbox_run("ip -6 addr add fe80::77/64 dev lby nodad");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	expect_attached(t, "lo, lbx");
	sandbox_run("ip -6 addr add 2001:db8:1::1/64 dev lby nodad");
	follow(t);
	assert_int_equal(filters("lby").ours, 1);
	lb_graft_table_close(t, false);
}

static void an_interface_without_an_address_counts_when_a_route_leads_over_it(void **state)
{
	static const char *const routes[] = {
		"10.77.0.0/16 dev lby",
		"10.77.0.0/16 via inet6 fe80::9 dev lby",
		"10.77.0.0/16 nexthop via inet6 fe80::9 dev lby nexthop via 10.9.0.9",
	};
	struct lb_graft_table *t;
	char command[256];

	sandbox_required();
	sandbox_run("ip -6 addr add fe80::77/64 dev lby nodad");
	for (size_t i = 0; i < LB_ARRAY_SIZE(routes); i++) {
		t = open_or_fail();
		assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
		expect_attached(t, "lo, lbx");
		snprintf(command, sizeof(command), "ip route add %s", routes[i]);
		sandbox_run(command);
		/* Routes are read at most twice a second (ROUTES_MS in host/links.c). */
		follow_once(t);
		usleep(500000);
		follow_tick(t);
		expect_attached(t, "lo, lbx, lby");
		lb_graft_table_close(t, false);
		sandbox_run("ip route del 10.77.0.0/16");
	}
}

static void an_interface_that_goes_and_comes_again_is_attached_again(void **state)
{
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	sandbox_run("ip link del lbx");
	follow(t);
	expect_attached(t, "lo");
	assert_int_equal(with_veth(NULL), 0);
	follow(t);
	expect_attached(t, "lo, lbx");
	assert_int_equal(filters("lbx").ours, 1);
	lb_graft_table_close(t, false);
}

/*
 * The interface is deleted and created again with the same index. The daemon reads the
 * notifications of both at the same time.
 */
static void an_interface_that_is_exchanged_unseen_is_attached_again(void **state)
{
	char command[256];
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	snprintf(command, sizeof(command),
		 "i=%u; ip link del lbx && ip link add lbx index $i type veth peer name lby && "
		 "ip addr add 10.9.0.1/24 dev lbx",
		 index_of("lbx"));
	sandbox_run(command);
	assert_int_equal(filters("lbx").ours, 0);
	follow(t);
	expect_attached(t, "lo, lbx");
	assert_int_equal(filters("lbx").ours, 1);
	lb_graft_table_close(t, false);
}

static void lost_changes_are_made_up_for(void **state)
{
	int bytes = 1, fd;
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	t->attacher.no_tcx = true;
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	fd = mnl_socket_get_fd(host_watch.sockets[0]); /* of LB_CHANGE_LINKS */
	assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, 4), 0);
	sandbox_run(
		"for i in 1 2 3 4 5 6 7 8 9; do ip link set lby down; ip link set lby up; done; "
		"ip addr add 10.9.1.1/24 dev lby; tc qdisc del dev lbx clsact");
	follow(t);
	assert_int_equal(filters("lby").ours, 1);
	assert_int_equal(filters("lbx").ours, 1);
	lb_graft_table_close(t, false);
}

static void named_interfaces_are_attached_when_they_come(void **state)
{
	static char *const names[] = {"later", "lby"};
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, names, 1), -ENODEV);
	assert_int_equal(lb_graft_table_attach(t, names, 2), 0);
	expect_attached(t, "lby");
	sandbox_run("ip link add later type veth peer name even-later");
	follow(t);
	expect_attached(t, "lby, later");
	assert_int_equal(filters("lo").ours, 0);
	sandbox_run("ip link del later");
	follow(t);
	expect_attached(t, "lby");
	lb_graft_table_close(t, false);
}

static void interfaces_without_an_ethernet_header_are_not_attached(void **state)
{
	static char *const names[] = {"lbtun"};
	struct lb_graft_table *t;

	sandbox_required();
	if (system("ip tuntap add lbtun mode tun 2>/dev/null"))
		sandbox_skip("this kernel has no tun");
	sandbox_run("ip addr add 10.9.2.1/24 dev lbtun");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, names, 1), -EPROTONOSUPPORT);
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	assert_int_equal(filters("lbtun").ours, 0);
	lb_graft_table_close(t, false);
	sandbox_run("ip tuntap del lbtun mode tun");
}

/* --- routes ----------------------------------------------------------------------------------- */

static void expect_route(struct lb_graft_table *t, struct lb_tuple tuple, int err,
			 const char *ifname)
{
	struct lb_route route = {.ifindex = 4711};

	assert_int_equal(lb_graft_table_route(t, &tuple, &route), err);
	assert_int_equal(route.ifindex, err ? 4711 : ifname ? index_of(ifname) : 0);
}

static void routes_are_the_kernels_own(void **state)
{
	static char *const names[] = {"lo", "lbx"};
	struct lb_graft_table *t;

	sandbox_required();
	sandbox_run(
		"ip route add blackhole 10.66.0.0/16; ip route add unreachable 10.67.0.0/16; "
		"ip route add prohibit 10.68.0.0/16; ip -6 route add unreachable 2001:db8:67::/48; "
		"ip -6 route add blackhole 2001:db8:66::/48; ip route add 10.70.0.0/16 dev lby; "
		"ip -6 route add 2001:db8:70::/48 via 2001:db8::9 dev lbx; "
		"ip route add 10.71.0.0/16 via 10.9.0.9");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, names, 2), 0);

	expect_route(t, tuple4("127.0.0.1", "127.0.0.1", 1, 2), 0, NULL);
	expect_route(t, tuple4("10.9.0.1", "10.9.0.1", 1, 2), 0, NULL);
	expect_route(t, tuple6("::1", "::1", 1, 2), 0, NULL);
	expect_route(t, tuple6("2001:db8::1", "2001:db8::1", 1, 2), 0, NULL);

	expect_route(t, tuple4("10.9.0.2", "10.9.0.1", 1, 2), 0, "lbx");
	expect_route(t, tuple4("10.71.0.2", "10.9.0.1", 1, 2), 0, "lbx");
	expect_route(t, tuple6("2001:db8::2", "2001:db8::1", 1, 2), 0, "lbx");
	expect_route(t, tuple6("2001:db8:70::2", "2001:db8::1", 1, 2), 0, "lbx");

	expect_route(t, tuple4("10.66.0.1", "10.9.0.1", 1, 2), -EHOSTUNREACH, NULL);
	expect_route(t, tuple4("10.67.0.1", "10.9.0.1", 1, 2), -EHOSTUNREACH, NULL);
	expect_route(t, tuple4("10.68.0.1", "10.9.0.1", 1, 2), -EHOSTUNREACH, NULL);
	expect_route(t, tuple4("192.0.2.1", "10.9.0.1", 1, 2), -EHOSTUNREACH, NULL);
	expect_route(t, tuple4("10.9.0.2", "10.9.0.77", 1, 2), -EHOSTUNREACH, NULL);
	expect_route(t, tuple6("2001:db8:66::1", "2001:db8::1", 1, 2), -EHOSTUNREACH, NULL);
	expect_route(t, tuple6("2001:db8:67::1", "2001:db8::1", 1, 2), -EHOSTUNREACH, NULL);
	expect_route(t, tuple6("2001:db8:99::1", "2001:db8::1", 1, 2), -EHOSTUNREACH, NULL);

	expect_route(t, tuple4("10.70.0.1", "10.9.0.1", 1, 2), -EOPNOTSUPP, NULL);
	expect_route(t, tuple4("224.0.0.1", "10.9.0.1", 1, 2), -EOPNOTSUPP, NULL);
	expect_route(t, tuple6("fe80::2", "fe80::1", 1, 2), -EOPNOTSUPP, NULL);
	lb_graft_table_close(t, false);
	sandbox_run(
		"ip route del blackhole 10.66.0.0/16; ip route del unreachable 10.67.0.0/16; "
		"ip route del prohibit 10.68.0.0/16; ip -6 route del unreachable 2001:db8:67::/48; "
		"ip -6 route del blackhole 2001:db8:66::/48");
}

/* Asserts the gateway that the program is told for <tuple>. With <hint> the kernel finds it. */
static void expect_gateway(struct lb_graft_table *t, struct lb_tuple tuple, const char *want,
			   bool hint)
{
	struct lb_graft_gateway gateway = {.family = tuple.ipv6 ? AF_INET6 : AF_INET};
	struct lb_route route;

	assert_int_equal(lb_graft_table_route(t, &tuple, &route), 0);
	assert_int_equal(inet_pton((int)gateway.family, want, gateway.addr), 1);
	assert_memory_equal(&t->host->gateways.shared[route.hop], &gateway, sizeof(gateway));
	assert_int_equal(lb_graft_hop_is_hint(route.hop), hint);
}

/*
 * The route of a forwarded packet is looked up without ports and for a given interface. So the
 * kernel would miss a rule for port 443.
 */
static void a_route_that_only_a_policy_rule_finds_names_its_gateway(void **state)
{
	struct lb_graft_table *t;

	sandbox_required();
	sandbox_run("ip route add 10.71.0.0/16 via 10.9.0.9; ip route add 10.71.0.0/16 via "
		    "10.9.0.8 table "
		    "99; "
		    "ip -6 route add 2001:db8:71::/48 via 2001:db8::9; "
		    "ip -6 route add 2001:db8:71::/48 via 2001:db8::8 table 99; "
		    "ip rule add ipproto tcp sport 443 lookup 99; "
		    "ip -6 rule add ipproto tcp sport 443 lookup 99");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	expect_gateway(t, tuple4("10.71.0.2", "10.9.0.1", 1, 80), "10.9.0.9", true);
	expect_gateway(t, tuple4("10.71.0.2", "10.9.0.1", 1, 443), "10.9.0.8", false);
	expect_gateway(t, tuple6("2001:db8:71::2", "2001:db8::1", 1, 80), "2001:db8::9", true);
	expect_gateway(t, tuple6("2001:db8:71::2", "2001:db8::1", 1, 443), "2001:db8::8", false);
	/* A route from the same table may have several gateways. */
	sandbox_run("ip route add 10.72.0.0/16 nexthop via 10.9.0.8 nexthop via 10.9.0.9");
	for (uint16_t port = 1; port < 32; port++)
		expect_route(t, tuple4("10.72.0.2", "10.9.0.1", port, 80), 0, "lbx");
	lb_graft_table_close(t, false);
	sandbox_run("ip rule del ipproto tcp sport 443 lookup 99; "
		    "ip -6 rule del ipproto tcp sport 443 lookup 99");
}

static void a_rule_that_looks_at_marks_is_found(void **state)
{
	sandbox_required();
	assert_false(lb_ip_rules_match_marks());
	sandbox_run("ip rule add fwmark 0/0xff lookup 99");
	assert_true(lb_ip_rules_match_marks());
	sandbox_run("ip rule del fwmark 0/0xff lookup 99; ip -6 rule add fwmark 7 lookup 99");
	assert_true(lb_ip_rules_match_marks());
	sandbox_run("ip -6 rule del fwmark 7 lookup 99");
	assert_false(lb_ip_rules_match_marks());
}

static void a_route_says_what_its_interface_takes(void **state)
{
	struct lb_tuple tuple = tuple4("10.9.0.2", "10.9.0.1", 1, 2);
	struct lb_route route;
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	assert_int_equal(lb_graft_table_route(t, &tuple, &route), 0);
	assert_int_equal(route.mtu, 1500);
	sandbox_run("ip link set lbx mtu 1300");
	follow(t);
	assert_int_equal(lb_graft_table_route(t, &tuple, &route), 0);
	assert_int_equal(route.mtu, 1300);
	lb_graft_table_close(t, false);
}

/* Runs <command> and returns which peers' routes may have changed by it. */
static struct lb_scope scope_of(struct lb_graft_table *t, const char *command)
{
	struct lb_changes changes;

	follow(t);
	sandbox_run(command);
	assert_true(sandbox_readable(host_watch.fd, 1000));
	changes = follow_once(t);
	assert_true(changes.subjects & LB_CHANGE_ROUTING);
	return changes.scope;
}

static bool has(const struct lb_scope *scope, const char *addr)
{
	struct lb_tuple tuple =
		strchr(addr, ':') ? tuple6(addr, "::", 1, 1) : tuple4(addr, "0.0.0.0", 1, 1);

	return lb_scope_has(scope, tuple.ipv6, tuple.saddr);
}

static void changes_say_whose_routes_may_have_changed(void **state)
{
	struct lb_scope s;
	struct lb_graft_table *t;

	sandbox_required();
	/* Link-local addresses would cause a notification too, when the check for duplicates has
	 * ended. */
	sandbox_run("ip -6 addr flush dev lbx scope link; ip -6 addr flush dev lby scope link");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	s = scope_of(t, "ip route add 10.73.16.0/20 via 10.9.0.9");
	assert_true(has(&s, "10.73.16.0") && has(&s, "10.73.31.255"));
	assert_false(has(&s, "10.73.32.0") || has(&s, "10.73.15.255") || has(&s, "a49:1000::"));
	s = scope_of(t, "ip -6 route add 2001:db8:5:4000::/50 via 2001:db8::9");
	assert_true(has(&s, "2001:db8:5:7fff::1"));
	assert_false(has(&s, "2001:db8:5:8000::1") || has(&s, "32.1.13.184"));
	s = scope_of(t, "ip route del 10.73.16.0/20 && ip route add 10.75.0.0/16 via 10.9.0.9");
	assert_true(has(&s, "10.73.17.1") && has(&s, "10.75.9.9"));
	assert_false(has(&s, "10.80.0.1"));
	s = scope_of(t, "ip route add default via 10.9.0.9");
	assert_true(has(&s, "192.0.2.1"));
	s = scope_of(t, "ip route del 10.75.0.0/16 && ip -6 route del 2001:db8:5:4000::/50");
	assert_true(has(&s, "192.0.2.1") && has(&s, "2001:db8::1"));
	s = scope_of(t, "ip link set lbx mtu 1400");
	assert_true(has(&s, "192.0.2.1") && has(&s, "2001:db8::1"));
	s = scope_of(t, "ip rule add sport 7 lookup 99 && ip rule del sport 7 lookup 99");
	assert_true(has(&s, "192.0.2.1") && has(&s, "2001:db8::1"));
	lb_graft_table_close(t, false);
}

/* --- IPsec ------------------------------------------------------------------------------------ */

#define ESP "tmpl proto esp mode transport"

static void what_an_ipsec_policy_may_be_for_is_refused(void **state)
{
	/* Whether each policy guards connections of 10.9.0.1:443 or 2001:db8::1:443. */
	static const struct {
		const char *selector, *rest;
		bool guards;
	} cases[] = {
		{"src 10.9.0.0/24 dst 10.9.0.0/29", "out " ESP, true},
		{"src 10.9.0.1 dst 10.9.0.2 proto tcp sport 443", "out action block", true},
		{"src 0.0.0.0/0 dst 0.0.0.0/0", "out mark 5 " ESP, true},
		{"src 2001:db8::1 dst 2001:db8::/45", "out " ESP, true},
		{"src 10.9.0.2/31 dst 10.9.0.1 proto tcp dport 443", "in " ESP, true},
		{"src 2001:db8::2 dst 2001:db8::1", "in action block", true},
		{"src 0.0.0.0/0 dst 0.0.0.0/0", "out action allow", false},
		{"src 0.0.0.0/0 dst 0.0.0.0/0", "in action allow", false},
		{"src 0.0.0.0/0 dst 0.0.0.0/0", "out if_id 5 " ESP, false},
		{"src 0.0.0.0/0 dst 0.0.0.0/0", "in if_id 5 " ESP, false},
		{"src 0.0.0.0/0 dst 0.0.0.0/0", "fwd " ESP, false},
		{"src 10.9.0.0/24 dst 10.9.0.8/29", "out " ESP, false},
		{"src 10.9.0.1 dst 10.9.0.2", "in " ESP, false},
		{"src 10.9.0.1 dst 10.9.0.2 proto udp", "out " ESP, false},
		{"src 10.9.0.1 dst 10.9.0.2 proto tcp sport 80", "out action block", false},
		{"src 10.9.0.2 dst 10.9.0.1 proto tcp sport 443", "in action block", false},
	};
	struct lb_graft_table *t;
	char command[256];

	sandbox_required();
	if (system("ip xfrm policy list 2>/dev/null"))
		sandbox_skip("this kernel has no IPsec");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	for (size_t i = 0; i < LB_ARRAY_SIZE(cases); i++) {
		bool ipv6 = strchr(cases[i].selector, ':');
		struct lb_tuple tuple = ipv6 ? tuple6("2001:db8::2", "2001:db8::1", 1, 443)
					     : tuple4("10.9.0.2", "10.9.0.1", 1, 443);

		snprintf(command, sizeof(command), "ip xfrm policy add %s dir %s",
			 cases[i].selector, cases[i].rest);
		sandbox_run(command);
		assert_true(follow(t) & LB_CHANGE_IPSEC);
		expect_route(t, tuple, cases[i].guards ? -EPERM : 0, "lbx");
		/* The policy concerns neither the other address family nor packets to this host. */
		expect_route(t,
			     ipv6 ? tuple4("10.9.0.2", "10.9.0.1", 1, 443)
				  : tuple6("2001:db8::2", "2001:db8::1", 1, 443),
			     0, "lbx");
		expect_route(t, tuple4("10.9.0.1", "10.9.0.1", 1, 443), 0, NULL);
		sandbox_run("ip xfrm policy flush");
		follow(t);
		expect_route(t, tuple, 0, "lbx");
	}
	lb_graft_table_close(t, false);
}

static void policies_of_before_count_and_so_does_the_default(void **state)
{
	struct lb_tuple tuple = tuple4("10.9.0.2", "10.9.0.1", 1, 443);
	struct lb_graft_table *t;

	sandbox_required();
	if (system("ip xfrm policy add src 10.9.0.1 dst 10.9.0.2 dir out action block 2>/dev/null"))
		sandbox_skip("this kernel has no IPsec");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	expect_route(t, tuple, -EPERM, NULL);
	/* A flow keeps its route while it has no route, so the policy has to end it then too. */
	sandbox_run("ip route add blackhole 10.9.0.2");
	expect_route(t, tuple, -EPERM, NULL);
	sandbox_run("ip route del blackhole 10.9.0.2; ip xfrm policy flush");
	follow(t);
	expect_route(t, tuple, 0, "lbx");
	if (!system("ip xfrm policy setdefault out block 2>/dev/null")) {
		follow(t);
		expect_route(t, tuple, -EPERM, NULL);
		expect_route(t, tuple6("2001:db8::2", "2001:db8::1", 1, 443), -EPERM, NULL);
		sandbox_run("ip xfrm policy setdefault out accept in block");
		follow(t);
		expect_route(t, tuple, -EPERM, NULL);
		sandbox_run("ip xfrm policy setdefault in accept");
	}
	lb_graft_table_close(t, false);
}

static void a_local_peer_needs_loopback_attached(void **state)
{
	static char *const lbx[] = {"lbx"};
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, lbx, 1), 0);
	expect_route(t, tuple4("127.0.0.1", "127.0.0.1", 1, 2), -EOPNOTSUPP, NULL);
	expect_route(t, tuple4("10.9.0.2", "10.9.0.1", 1, 2), 0, "lbx");
	lb_graft_table_close(t, false);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		with_net(filters_of_others_survive_close_and_unload),
		cmocka_unit_test(instances_do_not_touch_each_others_filters),
		with_net(an_interface_without_an_address_counts_when_a_route_leads_over_it),
		with_net(interfaces_with_an_address_are_attached_and_the_others_not),
		with_net(a_global_ipv6_address_counts_and_a_link_local_one_does_not),
		with_net(an_interface_that_goes_and_comes_again_is_attached_again),
		with_net(an_interface_that_is_exchanged_unseen_is_attached_again),
		with_net(lost_changes_are_made_up_for),
		with_net(named_interfaces_are_attached_when_they_come),
		cmocka_unit_test(interfaces_without_an_ethernet_header_are_not_attached),
		with_net(routes_are_the_kernels_own),
		with_net(a_route_that_only_a_policy_rule_finds_names_its_gateway),
		cmocka_unit_test(a_rule_that_looks_at_marks_is_found),
		with_net(a_route_says_what_its_interface_takes),
		with_net(changes_say_whose_routes_may_have_changed),
		with_net(what_an_ipsec_policy_may_be_for_is_refused),
		with_net(policies_of_before_count_and_so_does_the_default),
		with_net(a_local_peer_needs_loopback_attached),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
