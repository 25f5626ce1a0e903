/* SPDX-License-Identifier: MIT */
/*
 * See conntrack_zone.h. Only a dump looks at all zones. The kernel filters it by the ports (Linux
 * 5.8), and this code compares the addresses.
 */
#include "host/conntrack_zone.h"

#include <netinet/in.h>
#include <string.h>

#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>

#include "base/clock.h"
#include "host/netlink_ask.h"

#define PAUSE_TIMES 200u
/* CTA_FILTER_F_CTA_PROTO_NUM, _SRC_PORT and _DST_PORT, which no header of uapi has. */
#define BY_PORTS (1u << 3 | 1u << 4 | 1u << 5)

struct zone_search {
	const struct lb_tuple *tuple;
	bool found;
};

static bool zone_is_address(const struct nlattr *a, const void *addr, bool ipv6)
{
	size_t len = ipv6 ? sizeof(struct in6_addr) : sizeof(struct in_addr);

	return a && mnl_attr_get_payload_len(a) == len &&
	       !memcmp(mnl_attr_get_payload(a), addr, len);
}

static int zone_on_entry(const struct nlmsghdr *n, void *arg)
{
	struct zone_search *s = arg;
	const struct lb_tuple *t = s->tuple;
	const struct nlattr *ip = lb_netlink_inside(
		lb_netlink_attribute(n, sizeof(struct nfgenmsg), CTA_TUPLE_ORIG), CTA_TUPLE_IP);
	const struct nlattr *from, *to;

	from = lb_netlink_inside(ip, t->ipv6 ? CTA_IP_V6_SRC : CTA_IP_V4_SRC);
	to = lb_netlink_inside(ip, t->ipv6 ? CTA_IP_V6_DST : CTA_IP_V4_DST);
	if (zone_is_address(from, t->daddr, t->ipv6) && zone_is_address(to, t->saddr, t->ipv6))
		s->found = true;
	return MNL_CB_OK;
}

static bool zone_search(const struct lb_tuple *t)
{
	LB_NETLINK_REQUEST buf[128] = {0};
	struct nlmsghdr *n =
		lb_netlink_request(buf, NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET, NLM_F_DUMP);
	struct nfgenmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));
	struct nlattr *outer = mnl_attr_nest_start(n, CTA_TUPLE_ORIG);
	struct nlattr *inner = mnl_attr_nest_start(n, CTA_TUPLE_PROTO);
	struct zone_search s = {.tuple = t};

	m->nfgen_family = t->ipv6 ? AF_INET6 : AF_INET;
	mnl_attr_put_u8(n, CTA_PROTO_NUM, IPPROTO_TCP);
	mnl_attr_put_u16(n, CTA_PROTO_SRC_PORT, t->dport);
	mnl_attr_put_u16(n, CTA_PROTO_DST_PORT, t->sport);
	mnl_attr_nest_end(n, inner);
	mnl_attr_nest_end(n, outer);
	outer = mnl_attr_nest_start(n, CTA_FILTER);
	mnl_attr_put_u32(n, CTA_FILTER_ORIG_FLAGS, BY_PORTS);
	mnl_attr_nest_end(n, outer);
	(void)lb_netlink_dump(NETLINK_NETFILTER, n, zone_on_entry, NULL, &s);
	return s.found;
}

bool lb_conntrack_zone_has(const struct lb_tuple *tuple)
{
	/* Both atomic. It does no harm when two threads search at once. */
	static uint64_t pause_until_ns;
	static bool last;
	uint64_t began = lb_clock_ns(), now;
	bool found;

	if (began < __atomic_load_n(&pause_until_ns, __ATOMIC_ACQUIRE))
		return __atomic_load_n(&last, __ATOMIC_RELAXED);
	found = zone_search(tuple);
	now = lb_clock_ns();
	__atomic_store_n(&last, found, __ATOMIC_RELAXED);
	__atomic_store_n(&pause_until_ns, now + (now - began) * PAUSE_TIMES, __ATOMIC_RELEASE);
	return found;
}
