/* SPDX-License-Identifier: MIT */
/* xdp/hops.c: lb_xdp_hops equals the kernel's neighbours, also with very many of them. */
#include "xdp/hops.h"

#include "graft.h"

#include <net/if.h>

#include "kernel/xdp/program.h"
#include "loop/loop.h"

#define MAC "lladdr 2:0:0:0:0:"

static struct lb_graft_table *grafts;
static struct lb_xdp_program *xdp;
static struct lb_xdp_hops *hops;
static struct lb_loop *loop;
static struct lb_host_watch neighbours;
static int map_fd;

static void set_iface(const char *name, bool there)
{
	uint32_t ifindex = if_nametoindex(name);

	lb_xdp_program_shared(xdp)->cards[ifindex % LB_XDP_IFACES_MAX].ifindex =
		there ? ifindex : 0;
}

static void begin(void)
{
	char detail[256];

	assert_int_equal(unshare(CLONE_NEWNET), 0);
	sandbox_run("ip link add wa type veth peer name wb; ip link set wa up; ip link set wb up");
	if (lb_xdp_program_open(&xdp, grafts, detail, sizeof(detail)))
		fail_msg("%s", detail);
	map_fd = lb_xdp_program_map_fd(xdp, "lb_xdp_hops");
	set_iface("wa", true);
	assert_int_equal(lb_loop_new(&loop), 0);
	neighbours.loop = loop;
	assert_int_equal(lb_xdp_hops_open(&hops, xdp, &neighbours), 0);
}

static int end(void **state)
{
	lb_xdp_hops_close(&hops);
	lb_loop_free(LB_TAKE_PTR(loop));
	lb_xdp_program_close(&xdp);
	return 0;
}

static void iterate(void)
{
	lb_loop_stop(loop);
	assert_int_equal(lb_loop_run(loop), 0);
}

/* The kernel has sent its notifications when <command> ends. */
static void follow_command(const char *command)
{
	sandbox_run(command);
	iterate();
}

/* All zero: the table lacks it. */
static struct lb_xdp_hop hop_of(const char *name, const char *addr)
{
	struct lb_xdp_neighbour n = {.ifindex = if_nametoindex(name)};
	struct lb_xdp_hop hop = {};

	assert_int_equal(inet_pton(AF_INET6, addr, n.addr), 1);
	(void)bpf_map_lookup_elem(map_fd, &n, &hop);
	return hop;
}

static void the_table_follows_each_change_of_a_neighbour(void **state)
{
	static const char *const both[][2] = {{"10.9.0.2", "::ffff:10.9.0.2"},
					      {"fe80::2", "fe80::2"}};
	static const struct {
		const char *verb, *rest;
		uint8_t mac, used;
	} steps[] = {
		{"add", MAC "1 nud reachable", 1, 1}, {"change", MAC "2 nud stale", 2, 0},
		{"change", "nud failed", 0, 0},       {"change", MAC "3 nud permanent", 3, 1},
		{"change", MAC "4 nud noarp", 4, 1},  {"del", "", 0, 0},
	};
	char command[128];

	sandbox_required();
	begin();
	for (size_t i = 0; i < LB_ARRAY_SIZE(steps) * 2; i++) {
		snprintf(command, sizeof(command), "ip neigh %s %s dev wa %s", steps[i / 2].verb,
			 both[i % 2][0], steps[i / 2].rest);
		follow_command(command);
		assert_int_equal(hop_of("wa", both[i % 2][1]).mac[5], steps[i / 2].mac);
		assert_int_equal(hop_of("wa", both[i % 2][1]).used, steps[i / 2].used);
	}
	follow_command("ip neigh add 10.9.0.2 dev wa " MAC "5;"
		       "ip neigh add ::ffff:10.9.0.2 dev wa " MAC "6");
	assert_int_equal(hop_of("wa", both[0][1]).mac[5], 5);
	follow_command("ip link set wa down");
	assert_int_equal(hop_of("wa", both[0][1]).mac[5], 0);
}

static void only_the_neighbours_of_its_interfaces_are_kept(void **state)
{
	sandbox_required();
	begin();
	follow_command("ip neigh add fe80::2 dev wa " MAC "1; ip neigh add fe80::2 dev wb " MAC
		       "2");
	assert_int_equal(hop_of("wa", "fe80::2").mac[5], 1);
	assert_int_equal(hop_of("wb", "fe80::2").mac[5], 0);
	set_iface("wa", false);
	set_iface("wb", true);
	lb_xdp_hops_follow_ifaces(hops);
	assert_int_equal(hop_of("wa", "fe80::2").mac[5], 0);
	assert_int_equal(hop_of("wb", "fe80::2").mac[5], 2);
}

/* Adds so many permanent neighbours from 10.16.0.0 on, which no limit of the kernel counts. */
static void add_many(unsigned int count)
{
	char command[256];

	snprintf(command, sizeof(command),
		 "awk 'BEGIN { for (i = 0; i < %u; i++) printf \"neigh add 10.%%d.%%d.%%d dev "
		 "wa " MAC "9\\n\", 16 + i / 65536, i / 256 %% 256, i %% 256 }' | ip -batch -",
		 count);
	sandbox_run(command);
}

static unsigned int entries(void)
{
	struct lb_xdp_neighbour n;
	unsigned int count = 0;

	while (!bpf_map_get_next_key(map_fd, count ? &n : NULL, &n))
		count++;
	return count;
}

static void wait_for(const char *addr, uint8_t mac)
{
	for (int i = 0; i < 3000 && hop_of("wa", addr).mac[5] != mac; i++) {
		usleep(10000);
		iterate();
	}
	assert_int_equal(hop_of("wa", addr).mac[5], mac);
}

static void lost_notifications_are_made_up_for(void **state)
{
	sandbox_required();
	begin();
	follow_command("ip neigh add fd00::2 dev wa " MAC "1; ip neigh add fd00::3 dev wa " MAC
		       "1");
	add_many(10000);
	follow_command("ip neigh del fd00::2 dev wa; ip neigh change fd00::3 dev wa " MAC "2");
	wait_for("fd00::3", 2);
	assert_int_equal(hop_of("wa", "fd00::2").mac[5], 0);
	assert_true(entries() > 10000);
}

static void a_full_table_still_follows_the_neighbours_that_it_has(void **state)
{
	sandbox_required();
	begin();
	follow_command("ip neigh add fd00::2 dev wa " MAC "1");
	add_many(LB_XDP_HOPS_MAX + 100);
	lb_xdp_hops_follow_ifaces(hops);
	assert_int_equal(entries(), LB_XDP_HOPS_MAX);
	follow_command("ip neigh change fd00::2 dev wa " MAC "2");
	assert_int_equal(hop_of("wa", "fd00::2").mac[5], 2);
	follow_command("ip neigh del fd00::2 dev wa; ip neigh add fd00::3 dev wa " MAC "3");
	assert_int_equal(hop_of("wa", "fd00::3").mac[5], 3);
}

static int open_grafts(void **state)
{
	if (!sandbox_enter(state) && !sandbox_missing[0])
		grafts = open_or_fail();
	return 0;
}

static int close_grafts(void **state)
{
	lb_graft_table_close(grafts, false);
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(the_table_follows_each_change_of_a_neighbour, end),
		cmocka_unit_test_teardown(only_the_neighbours_of_its_interfaces_are_kept, end),
		cmocka_unit_test_teardown(lost_notifications_are_made_up_for, end),
		cmocka_unit_test_teardown(a_full_table_still_follows_the_neighbours_that_it_has,
					  end),
	};

	return cmocka_run_group_tests(tests, open_grafts, close_grafts);
}
