/* SPDX-License-Identifier: MIT */
/*
 * graft_route: finds out where the kernel would send a packet of ours now. This is asked for each
 * flow that is about to be grafted. So one socket stays open, and each question is one request with
 * one answer. This code must never leave a gateway to bpf_redirect_neigh() that it would not find.
 */
#include "host/route.h"

#include <errno.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>

#include <linux/rtnetlink.h>

#include "base/cleanup.h"
#include "host/netlink_ask.h"

/*
 * Maximum time to wait for an answer. The kernel answers before sendto(2) returns, so this only
 * matters when it does not answer at all.
 */
#define PATIENCE_MS 200

int lb_graft_route_open(struct mnl_socket **ret)
{
	const struct timeval patience = {.tv_usec = PATIENCE_MS * 1000L};
	LB_AUTO(lb_netlink_close)
	struct mnl_socket *s = mnl_socket_open2(NETLINK_ROUTE, SOCK_CLOEXEC);

	if (!s || mnl_socket_bind(s, 0, MNL_SOCKET_AUTOPID) ||
	    setsockopt(mnl_socket_get_fd(s), SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof(patience)))
		return -errno;
	*ret = LB_TAKE_PTR(s);
	return 0;
}

static bool route_is_link_local(const __be32 a[4])
{
	return (ntohl(a[0]) & 0xffc00000u) == 0xfe800000u;
}

/*
 * Writes a request for a route into <buf>. With <by> 0 it asks for the route of a socket of ours.
 * Otherwise <by> is the interface that a BPF program has chosen: the kernel then looks for a route
 * over that interface, and knows neither ports nor user (__bpf_redirect_neigh_v4).
 */
static size_t route_build(void *buf, unsigned int seq, const struct lb_graft_tuple *t, uint32_t by)
{
	size_t len = t->ipv6 ? sizeof(t->saddr) : sizeof(t->saddr[0]);
	struct nlmsghdr *n = mnl_nlmsg_put_header(buf);
	struct rtmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	n->nlmsg_type = RTM_GETROUTE;
	n->nlmsg_flags = NLM_F_REQUEST;
	n->nlmsg_seq = seq;
	m->rtm_family = t->ipv6 ? AF_INET6 : AF_INET;
	m->rtm_dst_len = m->rtm_src_len = (unsigned char)(len * 8);
	/*
	 * For a program, the answer has to list all next hops, not only the one that the kernel
	 * would choose for this request.
	 */
	m->rtm_flags = RTM_F_LOOKUP_TABLE | (by ? RTM_F_FIB_MATCH : 0);
	mnl_attr_put(n, RTA_DST, len, t->saddr);
	mnl_attr_put(n, RTA_SRC, len, t->daddr);
	/* Policy rules may match the attributes that follow. */
	mnl_attr_put_u8(n, RTA_IP_PROTO, IPPROTO_TCP);
	if (by) {
		mnl_attr_put_u32(n, RTA_OIF, by);
		mnl_attr_put_u32(n, RTA_UID, 0);
	} else {
		mnl_attr_put_u16(n, RTA_SPORT, t->dport);
		mnl_attr_put_u16(n, RTA_DPORT, t->sport);
	}
	return n->nlmsg_len;
}

struct next_hop {
	uint32_t ifindex;
	struct lb_graft_gateway gateway; /* family 0: the peer is a neighbour */
};

struct found {
	struct next_hop hops[LB_GRAFT_ROUTE_GATEWAYS_MAX];
	size_t hops_count; /* 0: the kernel tells only a group's number (RTA_NH_ID) */
	struct lb_netlink_scope route;
	uint32_t table; /* 0: there is no route, and the kernel assumes a neighbour */
	struct lb_route_metrics metrics;
	bool encapsulated;
	uint8_t type; /* RTN_* */
};

/* Reads the gateway from an attribute of a route or of one of its next hops. */
static void route_read_hop(const struct nlattr *a, uint8_t family, struct next_hop *hop)
{
	const uint8_t *value = mnl_attr_get_payload(a);
	size_t len = mnl_attr_get_payload_len(a);

	/*
	 * An IPv4 route may have an IPv6 gateway, in RTA_VIA, which begins with the address family.
	 */
	if (mnl_attr_get_type(a) == RTA_VIA && len > sizeof(struct rtvia)) {
		family = AF_INET6;
		value += sizeof(struct rtvia);
		len -= sizeof(struct rtvia);
	} else if (mnl_attr_get_type(a) != RTA_GATEWAY) {
		return;
	}
	if (len > sizeof(hop->gateway.addr))
		return;
	hop->gateway.family = family;
	memcpy(hop->gateway.addr, value, len);
}

static void route_read_hops(const struct nlattr *list, uint8_t family, struct found *f)
{
	const struct rtnexthop *nh = mnl_attr_get_payload(list);
	int left = mnl_attr_get_payload_len(list);

	for (f->hops_count = 0; RTNH_OK(nh, left) && f->hops_count < LB_ARRAY_SIZE(f->hops);
	     f->hops_count++) {
		struct next_hop *hop = &f->hops[f->hops_count];
		const struct nlattr *attr = NULL; /* the name that the macro uses */

		*hop = (struct next_hop){.ifindex = (uint32_t)nh->rtnh_ifindex};
		mnl_attr_for_each_payload((void *)RTNH_DATA(nh), nh->rtnh_len - sizeof(*nh))
		{
			route_read_hop(attr, family, hop);
		}
		left -= RTNH_ALIGN(nh->rtnh_len);
		nh = RTNH_NEXT(nh);
	}
}

static int route_on_route(const struct nlmsghdr *n, void *arg)
{
	const struct rtmsg *m = mnl_nlmsg_get_payload(n);
	const struct nlattr *a;
	struct found *f = arg;

	f->type = m->rtm_type;
	f->route = (struct lb_netlink_scope){.family = m->rtm_family, .bits = m->rtm_dst_len};
	mnl_attr_for_each(a, n, sizeof(*m))
	{
		route_read_hop(a, m->rtm_family, &f->hops[0]);
		if (mnl_attr_get_type(a) == RTA_OIF) {
			f->hops[0].ifindex = mnl_attr_get_u32(a);
			f->hops_count = 1;
		}
		if (mnl_attr_get_type(a) == RTA_DST &&
		    mnl_attr_get_payload_len(a) <= sizeof(f->route.addr))
			memcpy(f->route.addr, mnl_attr_get_payload(a), mnl_attr_get_payload_len(a));
		if (mnl_attr_get_type(a) == RTA_MULTIPATH)
			route_read_hops(a, m->rtm_family, f);
		if (mnl_attr_get_type(a) == RTA_TABLE)
			f->table = mnl_attr_get_u32(a);
		if (mnl_attr_get_type(a) == RTA_METRICS)
			f->metrics = lb_route_metrics_of(m, a);
		if (mnl_attr_get_type(a) == RTA_ENCAP)
			f->encapsulated = true;
	}
	return MNL_CB_OK;
}

static int route_check(const struct found *f)
{
	switch (f->type) {
	case RTN_LOCAL:
		return f->hops[0].ifindex ? 0 : -EOPNOTSUPP;
	case RTN_UNICAST:
		return f->hops[0].ifindex && !f->encapsulated ? 0 : -EOPNOTSUPP;
	case RTN_UNREACHABLE:
	case RTN_BLACKHOLE:
	case RTN_PROHIBIT:
	case RTN_THROW:
		return -EHOSTUNREACH;
	default:
		return -EOPNOTSUPP;
	}
}

static unsigned int route_seq_of(const void *answer)
{
	return ((const struct nlmsghdr *)answer)->nlmsg_seq;
}

static int route_ask(struct mnl_socket *s, const struct lb_graft_tuple *tuple, uint32_t by,
		     struct found *f)
{
	static unsigned int last_seq;
	_Alignas(struct nlmsghdr) char buf[8192];
	unsigned int seq = __atomic_add_fetch(&last_seq, 1, __ATOMIC_RELAXED);
	ssize_t n;

	if (mnl_socket_sendto(s, buf, route_build(buf, seq, tuple, by)) < 0)
		return -errno;
	do {
		n = mnl_socket_recvfrom(s, buf, sizeof(buf));
		if (n < 0)
			return -errno;
		/* Skip a late answer to an earlier request that had timed out. */
	} while ((size_t)n >= sizeof(struct nlmsghdr) && route_seq_of(buf) != seq);
	return mnl_cb_run(buf, (size_t)n, seq, mnl_socket_get_portid(s), route_on_route, f) < 0
		       ? -errno
		       : 0;
}

/*
 * Whether packets of a program may leave over <ifindex> on this route. True when the kernel does
 * not list the next hops.
 */
static bool route_leads_over(const struct found *f, uint32_t ifindex)
{
	for (size_t i = 0; i < f->hops_count; i++)
		if (f->hops[i].ifindex == ifindex)
			return true;
	return !f->hops_count;
}

static bool route_is_same_gateway(const struct lb_graft_gateway *a,
				  const struct lb_graft_gateway *b)
{
	return a->family == b->family && !memcmp(a->addr, b->addr, sizeof(a->addr));
}

/* The neighbour for bpf_redirect_neigh(): the gateway, or without one the peer itself. */
static struct lb_graft_gateway route_neighbour_of(const struct next_hop *hop,
						  const struct lb_graft_tuple *tuple)
{
	struct lb_graft_gateway peer = {.family = tuple->ipv6 ? AF_INET6 : AF_INET};

	if (hop->gateway.family)
		return hop->gateway;
	memcpy(peer.addr, tuple->saddr, tuple->ipv6 ? sizeof(peer.addr) : sizeof(peer.addr[0]));
	return peer;
}

/*
 * Fills in the gateways, unless a BPF program finds the right one by itself. By itself it finds the
 * first next hop of its interface (IPv4, fib_select_path), or one that depends on the peer's flow
 * label (IPv6, rt6_multipath_hash). That is the one in <ours> for sure only when there is just one.
 */
static void route_tell_gateways(const struct lb_graft_tuple *tuple, const struct next_hop *ours,
				const struct found *programs, struct lb_graft_hop *ret)
{
	if (programs->hops_count == 1 &&
	    route_is_same_gateway(&ours->gateway, &programs->hops[0].gateway))
		return;
	ret->gateway = route_neighbour_of(ours, tuple);
	ret->route = programs->route;
	for (size_t i = 0; i < programs->hops_count; i++)
		if (programs->hops[i].gateway.family)
			ret->others[ret->others_count++] = programs->hops[i].gateway;
}

int lb_graft_route_get(struct mnl_socket *s, const struct lb_graft_tuple *tuple,
		       struct lb_graft_hop *ret)
{
	struct found ours = {}, programs = {};
	struct lb_graft_hop hop = {};
	int r;

	if (tuple->ipv6 && (route_is_link_local(tuple->saddr) || route_is_link_local(tuple->daddr)))
		return -EOPNOTSUPP;
	r = route_ask(s, tuple, 0, &ours);
	/*
	 * For IPv4 the kernel answers with the error that connect(2) would return, which differs
	 * for each kind of refusal. It answers -EINVAL also when our own address was removed.
	 */
	if (r)
		return -EHOSTUNREACH;
	r = route_check(&ours);
	if (r)
		return r;
	hop.local = ours.type == RTN_LOCAL;
	hop.ifindex = ours.hops[0].ifindex;
	hop.table = ours.table;
	hop.metrics = ours.metrics;
	if (!hop.local) {
		/*
		 * When the tables differ, a policy rule matches something that the packets of a
		 * program do not have: ports, or a user.
		 */
		hop.for_sockets = route_ask(s, tuple, hop.ifindex, &programs) ||
				  programs.table != ours.table ||
				  !route_leads_over(&programs, hop.ifindex);
		if (hop.for_sockets)
			programs = (struct found){.route = ours.route};
		hop.neighbour = !ours.hops[0].gateway.family;
		route_tell_gateways(tuple, &ours.hops[0], &programs, &hop);
	}
	*ret = hop;
	return 0;
}
