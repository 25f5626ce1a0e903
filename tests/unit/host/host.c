/* SPDX-License-Identifier: MIT */
/* host: each change must reach the thread that follows it, and every subscriber. */
#include "host/host.h"

#include <arpa/inet.h>

#include "host/route.h"
#include "network.h"

struct listener {
	struct lb_host_subscriber subscriber;
	struct lb_loop *loop;
	unsigned int heard;
};

static void on_changes(struct lb_host_subscriber *s, unsigned int subjects)
{
	struct listener *l = lb_container_of(s, struct listener, subscriber);

	l->heard = subjects;
	lb_loop_stop(l->loop);
}

/* The kernel has sent its notifications when <command> ends. */
static unsigned int subjects_of(struct lb_host *host, const char *command)
{
	sandbox_run(command);
	lb_host_watch_read(host->reader.watch);
	return lb_host_follow(host).subjects;
}

static void subscribers_get_the_sum_of_the_changes(void **state)
{
	const unsigned int all = LB_CHANGE_LINKS | LB_CHANGE_ROUTES | LB_CHANGE_TC;
	LB_AUTO(close_host) struct lb_host *host = NULL;
	struct listener two[2] = {};

	sandbox_required();
	begin();
	host = open_host();
	for (struct listener *l = two; l < two + 2; l++) {
		l->subscriber.fn = on_changes;
		assert_int_equal(lb_loop_new(&l->loop), 0);
		assert_int_equal(lb_host_subscribe(host, l->loop, &l->subscriber), 0);
	}
	assert_true(subjects_of(host, "ip link set wa mtu 1400") & LB_CHANGE_LINKS);
	assert_int_equal(lb_links_mtu(host->links, if_nametoindex("wa")), 1400);
	assert_true(subjects_of(host, "ip rule add sport 7 lookup 9") & LB_CHANGE_ROUTES);
	assert_true(subjects_of(host, "tc qdisc add dev wb clsact") & LB_CHANGE_TC);
	for (struct listener *l = two; l < two + 2; l++) {
		assert_int_equal(lb_loop_run(l->loop), 0);
		assert_int_equal(l->heard, all);
		lb_host_unsubscribe(host, &l->subscriber);
		lb_loop_free(l->loop);
	}
	assert_true(lb_list_empty(&host->subscribers));
}

static void of_neighbours_only_the_gateways_of_a_flow_count(void **state)
{
	const struct lb_tuple flow = {.saddr = {inet_addr("192.0.2.7")},
				      .daddr = {inet_addr("10.9.0.1")}};
	LB_AUTO(close_host) struct lb_host *host = NULL;
	struct lb_route route;

	sandbox_required();
	begin();
	sandbox_run("ip route add 192.0.2.0/24 nexthop via 10.9.0.2 nexthop via 10.9.0.3");
	host = open_host();
	assert_int_equal(lb_host_route(host, &flow, &route), 0);
	assert_in_range(route.hop, 1, 2);
	assert_false(subjects_of(host, "ip neigh add 10.9.0.4 dev wa lladdr 2:0:0:0:0:4") &
		     LB_CHANGE_NEIGHBOURS);
	assert_true(subjects_of(host, "ip neigh add 10.9.0.3 dev wa lladdr 2:0:0:0:0:3") &
		    LB_CHANGE_NEIGHBOURS);
	assert_false(subjects_of(host, "ip neigh replace 10.9.0.3 dev wa lladdr 2:0:0:0:0:5") &
		     LB_CHANGE_NEIGHBOURS);
	assert_true(subjects_of(host, "ip neigh replace 10.9.0.3 dev wa nud failed") &
		    LB_CHANGE_NEIGHBOURS);
}

static void the_gateway_of_a_hint_counts_on_request_when_it_fails_or_returns(void **state)
{
	static const char *const fail = "ip neigh replace 10.9.0.2 dev wa nud failed";
	static const char *const answer = "ip neigh replace 10.9.0.2 dev wa lladdr 2:0:0:0:0:2";
	const struct lb_tuple flow = {.saddr = {inet_addr("192.0.2.7")},
				      .daddr = {inet_addr("10.9.0.1")}};
	LB_AUTO(close_host) struct lb_host *host = NULL;
	struct lb_route route;

	sandbox_required();
	begin();
	sandbox_run("ip route add 192.0.2.0/24 via 10.9.0.2");
	host = open_host();
	assert_int_equal(lb_host_route(host, &flow, &route), 0);
	assert_true(lb_graft_hop_is_hint(route.hop));
	for (int i = 0; i < 3; i++) {
		unsigned int expected = i == 1 ? LB_CHANGE_NEIGHBOURS : 0;

		lb_gateways_follow_hints(&host->gateways, expected);
		assert_false(subjects_of(host, answer) & LB_CHANGE_NEIGHBOURS);
		assert_int_equal(subjects_of(host, fail) & LB_CHANGE_NEIGHBOURS, expected);
		assert_int_equal(subjects_of(host, answer) & LB_CHANGE_NEIGHBOURS, expected);
	}
}

static void a_link_local_address_is_no_change(void **state)
{
	LB_AUTO(close_host) struct lb_host *host = NULL;

	sandbox_required();
	begin();
	/* The kernel reports carriers late. */
	sandbox_run("ip link set wa down; ip link set wb down");
	host = open_host();
	(void)subjects_of(host, "true");
	assert_int_equal(subjects_of(host, "ip addr add fe80::7/128 dev lo"), 0);
	assert_int_equal(subjects_of(host, "ip addr del fe80::7/128 dev lo"), 0);
	assert_true(subjects_of(host, "ip addr add fd00::7/128 dev lo") & LB_CHANGE_LINKS);
}

static void a_changed_next_hop_is_a_change_of_routes(void **state)
{
	LB_AUTO(close_host) struct lb_host *host = NULL;

	sandbox_required();
	begin();
	sandbox_run("echo 0 > /proc/sys/net/ipv4/nexthop_compat_mode;"
		    "ip nexthop add id 1 via 10.9.0.2 dev wa; ip route add 192.0.2.0/24 nhid 1");
	host = open_host();
	assert_true(subjects_of(host, "ip nexthop replace id 1 via 10.9.0.3 dev wa") &
		    LB_CHANGE_ROUTES);
}

static void add_subject(void *sum, const struct lb_change *c)
{
	*(unsigned int *)sum |= c->subject;
}

static void readers_share_the_sockets_and_get_only_their_subjects(void **state)
{
	unsigned int heard[2] = {};
	struct lb_host_watch w = {};
	struct lb_host_reader links = {&w, LB_CHANGE_LINKS, add_subject, .arg = &heard[0]};
	struct lb_host_reader both = {&w, LB_CHANGE_LINKS | LB_CHANGE_ROUTES, add_subject,
				      .arg = &heard[1]};

	sandbox_required();
	begin();
	assert_int_equal(lb_host_watch_add(&links), 0);
	assert_int_equal(lb_host_watch_add(&both), 0);
	sandbox_run("ip addr add 10.9.2.1/24 dev wa");
	lb_host_watch_read(&w);
	assert_int_equal(heard[0], links.subjects);
	assert_int_equal(heard[1], both.subjects);
	lb_host_watch_remove(&both);
	assert_non_null(w.sockets[0]);
	assert_null(w.sockets[1]);
	lb_host_watch_remove(&links);
	assert_null(w.sockets[0]);
}

static void legacy_rules_for_zones_and_outgoing_marks_need_output(void **state)
{
	static const struct {
		const char *command;
		bool needs;
	} steps[] = {
		{"iptables-legacy -t raw -A PREROUTING -s 192.0.2.1 -j DROP", false},
		{"iptables-legacy -t mangle -A PREROUTING -j MARK --set-mark 1", false},
		{"iptables-legacy -t mangle -A OUTPUT -j MARK --set-mark 1", true},
		{"iptables-legacy -t mangle -F", false},
		{"ip6tables-legacy -t raw -A PREROUTING -j CT --zone 5", true},
		{"ip6tables-legacy -t raw -F", false},
	};
	LB_AUTO(close_host) struct lb_host *host = NULL;

	sandbox_required();
	begin();
	host = open_host();
	for (size_t i = 0; i < LB_ARRAY_SIZE(steps); i++) {
		sandbox_run(steps[i].command);
		(void)lb_loopback_follow(&host->loopback, true, 1);
		assert_int_equal(lb_loopback_needs_output(&host->loopback, 80), steps[i].needs);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(readers_share_the_sockets_and_get_only_their_subjects),
		cmocka_unit_test(subscribers_get_the_sum_of_the_changes),
		cmocka_unit_test(of_neighbours_only_the_gateways_of_a_flow_count),
		cmocka_unit_test(the_gateway_of_a_hint_counts_on_request_when_it_fails_or_returns),
		cmocka_unit_test(a_link_local_address_is_no_change),
		cmocka_unit_test(a_changed_next_hop_is_a_change_of_routes),
		cmocka_unit_test(legacy_rules_for_zones_and_outgoing_marks_need_output),
	};

	return cmocka_run_group_tests(tests, sandbox_try_network, NULL);
}
