/* SPDX-License-Identifier: MIT */
/* See routed.h. */
#include "host/routed.h"

#include <errno.h>
#include <stdbool.h>
#include <sys/socket.h>

#include <linux/rtnetlink.h>

#include "host/netlink_ask.h"

struct search {
	uint32_t *ifindex;
	size_t count;
	int found;
	unsigned int looks;
};

static void routed_strike(struct search *s, uint32_t ifindex)
{
	for (size_t i = 0; i < s->count; i++) {
		if (!ifindex || s->ifindex[i] != ifindex)
			continue;
		s->ifindex[i] = 0;
		s->found++;
	}
}

/* Whether the destination is in fe80::/10 or ff00::/8. Every interface has such routes. */
static bool routed_is_everywhere(const struct rtmsg *m, const struct nlattr *dst)
{
	const uint8_t *to = dst ? mnl_attr_get_payload(dst) : NULL;

	return m->rtm_family == AF_INET6 && to &&
	       (to[0] == 0xff || (to[0] == 0xfe && (to[1] & 0xc0) == 0x80));
}

static void routed_strike_hops(struct search *s, const struct nlattr *multipath)
{
	const struct rtnexthop *hop = mnl_attr_get_payload(multipath);
	int left = mnl_attr_get_payload_len(multipath);

	for (; RTNH_OK(hop, left); hop = RTNH_NEXT(hop)) {
		routed_strike(s, (uint32_t)hop->rtnh_ifindex);
		left -= (int)RTNH_ALIGN(hop->rtnh_len);
	}
}

static int routed_on_route(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *a, *dst = NULL, *via = NULL, *multipath = NULL;
	const struct rtmsg *m = mnl_nlmsg_get_payload(n);
	struct search *s = arg;

	/*
	 * The kernel continues a dump only while it is being read. So it does no more work when we
	 * stop reading.
	 */
	if (++s->looks > LB_ROUTED_LOOKS || (size_t)s->found == s->count)
		return MNL_CB_STOP;
	if (n->nlmsg_type != RTM_NEWROUTE || m->rtm_type != RTN_UNICAST)
		return MNL_CB_OK;
	mnl_attr_for_each(a, n, sizeof(*m))
	{
		if (mnl_attr_get_type(a) == RTA_DST)
			dst = a;
		if (mnl_attr_get_type(a) == RTA_OIF)
			via = a;
		if (mnl_attr_get_type(a) == RTA_MULTIPATH)
			multipath = a;
	}
	if (routed_is_everywhere(m, dst))
		return MNL_CB_OK;
	if (via)
		routed_strike(s, mnl_attr_get_u32(via));
	if (multipath)
		routed_strike_hops(s, multipath);
	return MNL_CB_OK;
}

static int routed_look(struct search *s, uint8_t family)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETROUTE, NLM_F_DUMP);
	struct rtmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));
	int r;

	m->rtm_family = family;
	s->looks = 0;
	r = lb_netlink_ask(NETLINK_ROUTE, n, routed_on_route, s);
	/*
	 * A dump that a change has interrupted is good enough, because a notification of the change
	 * follows.
	 */
	return r == -EINTR ? 0 : r;
}

int lb_routed_strike(uint32_t *ifindex, size_t count)
{
	struct search s = {ifindex, count, 0, 0};
	int r = routed_look(&s, AF_INET);

	if (!r)
		r = routed_look(&s, AF_INET6);
	return r ? r : s.found;
}
