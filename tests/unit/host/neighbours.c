/* SPDX-License-Identifier: MIT */
/* neighbours: the list has the kernel's states, and a use changes only what a packet would. */
#include "host/neighbours.h"

#include <arpa/inet.h>
#include <errno.h>

#include "network.h"

static const char *const addresses[] = {"10.9.0.2", "2001:db8::2"};

static struct lb_neighbour at_wa(const char *text)
{
	struct lb_neighbour n = {.ifindex = if_nametoindex("wa"),
				 .family = strchr(text, ':') ? AF_INET6 : AF_INET};

	assert_int_equal(inet_pton((int)n.family, text, n.addr), 1);
	return n;
}

static void on_listed(void *arg, const struct lb_neighbour *n)
{
	struct lb_neighbour *wanted = arg;

	if (n->ifindex == wanted->ifindex && n->family == wanted->family &&
	    !memcmp(n->addr, wanted->addr, sizeof(n->addr)))
		*wanted = *n;
}

static struct lb_neighbour listed(const char *text)
{
	struct lb_neighbour n = at_wa(text);

	assert_int_equal(lb_neighbours_list(on_listed, &n), 0);
	return n;
}

static void set(const char *text, const char *how)
{
	char command[256];

	snprintf(command, sizeof(command),
		 "ip neigh del %s dev wa 2>/dev/null; ip neigh replace %s dev wa %s", text, text,
		 how);
	sandbox_run(command);
}

static void the_list_tells_states_and_addresses(void **state)
{
	static const struct {
		const char *how;
		enum lb_neighbour_state state;
	} rows[] = {
		{"lladdr 2:0:0:0:0:7 nud permanent", LB_NEIGHBOUR_VALID},
		{"lladdr 2:0:0:0:0:7 nud noarp", LB_NEIGHBOUR_VALID},
		{"lladdr 2:0:0:0:0:7 nud reachable", LB_NEIGHBOUR_VALID},
		{"lladdr 2:0:0:0:0:7 nud stale", LB_NEIGHBOUR_STALE},
		{"nud failed", LB_NEIGHBOUR_FAILED},
	};

	sandbox_required();
	begin();
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows) * 2; i++) {
		struct lb_neighbour n;

		set(addresses[i % 2], rows[i / 2].how);
		n = listed(addresses[i % 2]);
		assert_int_equal(n.state, rows[i / 2].state);
		assert_int_equal(n.has_mac, n.state != LB_NEIGHBOUR_FAILED);
		assert_int_equal(n.mac[5], n.has_mac ? 7 : 0);
	}
}

static void a_use_starts_the_check_of_a_stale_neighbour_and_changes_nothing_else(void **state)
{
	static const struct {
		const char *how, *then;
	} rows[] = {
		{"lladdr 2:0:0:0:0:7 nud stale", ":07 DELAY"},
		{"lladdr 2:0:0:0:0:7 nud stale router extern_learn", "router extern_learn *DELAY"},
		{"lladdr 2:0:0:0:0:7 nud stale protocol static", "DELAY proto static"},
		{"lladdr 2:0:0:0:0:7 nud permanent", ":07 PERMANENT"},
		{"lladdr 2:0:0:0:0:7 nud noarp extern_learn", "extern_learn *NOARP"},
		{"nud failed", "FAILED"},
	};
	char command[256];

	sandbox_required();
	begin();
	sandbox_run("for v in 4 6; do"
		    " echo 600 > /proc/sys/net/ipv$v/neigh/wa/delay_first_probe_time; done");
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows) * 2; i++) {
		const struct lb_neighbour n = at_wa(addresses[i % 2]);

		set(addresses[i % 2], rows[i / 2].how);
		assert_int_equal(lb_neighbour_use(&n), 0);
		snprintf(command, sizeof(command), "ip neigh show %s nud all | grep -q '%s'",
			 addresses[i % 2], rows[i / 2].then);
		sandbox_run(command);
	}
}

static void a_use_creates_no_neighbour(void **state)
{
	sandbox_required();
	begin();
	for (size_t i = 0; i < LB_ARRAY_SIZE(addresses); i++) {
		const struct lb_neighbour n = at_wa(addresses[i]);

		for (int again = 0; again < 2; again++)
			assert_int_equal(lb_neighbour_use(&n), -ENOENT);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_list_tells_states_and_addresses),
		cmocka_unit_test(
			a_use_starts_the_check_of_a_stale_neighbour_and_changes_nothing_else),
		cmocka_unit_test(a_use_creates_no_neighbour),
	};

	return cmocka_run_group_tests(tests, sandbox_try_network, NULL);
}
