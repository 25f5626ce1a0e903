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

static struct lb_host_reader links_reader;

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
	const struct lb_links_opts links = {.what = "test", .routed = true, .attach = attach};
	struct lb_host_opts opts = {.watch = &watch, .gateways = gateways, .joined = &joined};
	struct lb_host *host;

	memset(gateways, 0, sizeof(gateways));
	assert_int_equal(lb_links_open(&opts.links, &links), 0);
	links_reader = (struct lb_host_reader){&watch, ~0u, lb_links_note, .arg = opts.links};
	assert_int_equal(lb_host_watch_add(&links_reader), 0);
	assert_int_equal(lb_host_open(&host, &opts), 0);
	assert_int_equal(lb_links_attach(host->links, NULL, 0), 0);
	return host;
}

static inline void close_host(struct lb_host **host)
{
	lb_host_watch_remove(&links_reader);
	if (*host)
		lb_links_close(&(*host)->links, true);
	lb_host_close(host);
}

#endif
