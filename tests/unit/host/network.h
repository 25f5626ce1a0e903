/* SPDX-License-Identifier: MIT */
/* The network of the tests in this folder, and a struct lb_host for it. */
#ifndef TESTS_UNIT_HOST_NETWORK_H
#define TESTS_UNIT_HOST_NETWORK_H

#include "host/host.h"
#include "sandbox.h"

/* A new network namespace with lo, and with the interfaces wa and wb, each with a peer. */
static inline void begin(void)
{
	assert_int_equal(unshare(CLONE_NEWNET), 0);
	sandbox_run("ip link set lo up;"
		    "for i in wa wb; do ip link add $i type veth peer name $i-peer;"
		    "ip link set $i up; ip link set $i-peer up; done;"
		    "ip addr add 10.9.0.1/24 dev wa; ip addr add 10.9.1.1/24 dev wb;"
		    "ip -6 addr add 2001:db8::1/64 dev wa nodad;"
		    "ip -6 addr add 2001:db8:1::1/64 dev wb nodad");
}

static uint32_t last_tc; /* the interface whose TC has changed last */

static inline void on_tc(void *arg, uint32_t ifindex)
{
	if (ifindex)
		last_tc = ifindex;
}

static inline int attach(void *arg, const struct lb_netlink_iface *i, bool wanted, bool *fresh)
{
	return wanted ? 0 : LB_LINKS_NOT_THERE;
}

/* No program is attached, but the host counts the usual interfaces as if one were. */
static inline struct lb_host *open_host(void)
{
	static struct lb_graft_gateway gateways[LB_GRAFT_HOPS_MAX];
	static struct lb_joined joined;
	static struct lb_host_watch watch;
	const struct lb_host_opts opts = {
		.watch = &watch,
		.links = {.what = "test", .routed = true, .attach = attach},
		.gateways = gateways,
		.joined = &joined,
		.on_tc = on_tc,
	};
	struct lb_host *host;

	memset(gateways, 0, sizeof(gateways));
	assert_int_equal(lb_host_open(&host, &opts), 0);
	assert_int_equal(lb_links_attach(host->links, NULL, 0), 0);
	return host;
}

static inline void close_host(struct lb_host **host)
{
	lb_host_close(host, true);
}

#endif
