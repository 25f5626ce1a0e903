/* SPDX-License-Identifier: MIT */
/* See marked.h. */
#include "host/marked.h"

#include <errno.h>
#include <string.h>

#include <linux/rtnetlink.h>

#include "host/assignments.h"
#include "host/netlink_ask.h"

#define LOOPBACK 1

struct reader {
	uint32_t mark;
	void (*fn)(void *arg, const struct lb_addr *addr);
	void *arg;
};

static size_t marked_len(const struct lb_addr *a)
{
	return a->sa.sa_family == AF_INET ? sizeof(a->in4.sin_addr) : sizeof(a->in6.sin6_addr);
}

static void *marked_bytes(struct lb_addr *a)
{
	return a->sa.sa_family == AF_INET ? (void *)&a->in4.sin_addr : &a->in6.sin6_addr;
}

static void marked_report(const struct reader *to, uint8_t family, uint8_t bits,
			  const struct nlattr *mark, const struct nlattr *value)
{
	struct lb_addr addr = {.in6.sin6_family = family};

	if (!mark || mnl_attr_get_u32(mark) != to->mark || bits != 8 * marked_len(&addr) ||
	    !value || mnl_attr_get_payload_len(value) != marked_len(&addr))
		return;
	memcpy(marked_bytes(&addr), mnl_attr_get_payload(value), marked_len(&addr));
	to->fn(to->arg, &addr);
}

static int marked_on_message(const struct nlmsghdr *n, void *arg)
{
	const struct ifaddrmsg *a = mnl_nlmsg_get_payload(n);
	const struct rtmsg *r = mnl_nlmsg_get_payload(n);

	if (n->nlmsg_type == RTM_NEWADDR && a->ifa_index == LOOPBACK)
		marked_report(arg, a->ifa_family, a->ifa_prefixlen,
			      lb_netlink_attribute(n, sizeof(*a), IFA_RT_PRIORITY),
			      lb_netlink_attribute(n, sizeof(*a), IFA_ADDRESS));
	if (n->nlmsg_type == RTM_NEWROUTE && r->rtm_type == RTN_BLACKHOLE)
		marked_report(arg, r->rtm_family, r->rtm_dst_len,
			      lb_netlink_attribute(n, sizeof(*r), RTA_TABLE),
			      lb_netlink_attribute(n, sizeof(*r), RTA_DST));
	return MNL_CB_OK;
}

int lb_marked_each(enum lb_marked_list list, uint32_t mark,
		   void (*fn)(void *arg, const struct lb_addr *addr), void *arg)
{
	LB_NETLINK_REQUEST buf[64];
	struct reader to = {mark, fn, arg};
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETADDR, NLM_F_DUMP);

	if (list == LB_MARKED_ON_LO) {
		mnl_nlmsg_put_extra_header(n, sizeof(struct ifaddrmsg));
		return lb_netlink_dump(NETLINK_ROUTE, n, marked_on_message, NULL, &to);
	}
	n->nlmsg_type = RTM_GETROUTE;
	mnl_nlmsg_put_extra_header(n, sizeof(struct rtmsg));
	mnl_attr_put_u32(n, RTA_TABLE, mark);
	return lb_netlink_ask_filtered(NETLINK_ROUTE, n, marked_on_message, &to);
}

/*
 * The host must not choose the address as the source of its own connections, as it would at an
 * interface without an address (inet_select_addr). So it has `scope host`, or is deprecated.
 */
static void marked_put_address(struct nlmsghdr *n, uint32_t mark, struct lb_addr addr)
{
	const struct ifa_cacheinfo deprecated = {.ifa_valid = UINT32_MAX};
	struct ifaddrmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	*m = (struct ifaddrmsg){.ifa_family = addr.sa.sa_family,
				.ifa_prefixlen = 8 * marked_len(&addr),
				.ifa_scope = RT_SCOPE_HOST,
				.ifa_index = LOOPBACK};
	mnl_attr_put(n, IFA_LOCAL, marked_len(&addr), marked_bytes(&addr));
	mnl_attr_put_u32(n, IFA_RT_PRIORITY, mark);
	if (addr.sa.sa_family == AF_INET6) {
		mnl_attr_put_u32(n, IFA_FLAGS, IFA_F_NODAD | IFA_F_NOPREFIXROUTE);
		mnl_attr_put(n, IFA_CACHEINFO, sizeof(deprecated), &deprecated);
	}
}

static void marked_put_route(struct nlmsghdr *n, uint32_t mark, struct lb_addr addr)
{
	struct rtmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	*m = (struct rtmsg){.rtm_family = addr.sa.sa_family,
			    .rtm_dst_len = 8 * marked_len(&addr),
			    .rtm_protocol = RTPROT_STATIC,
			    .rtm_type = RTN_BLACKHOLE};
	mnl_attr_put(n, RTA_DST, marked_len(&addr), marked_bytes(&addr));
	mnl_attr_put_u32(n, RTA_TABLE, mark);
}

int lb_marked_set(enum lb_marked_list list, uint32_t mark, const struct lb_addr *addr, bool present)
{
	static const uint16_t types[][2] = {[LB_MARKED_ON_LO] = {RTM_DELADDR, RTM_NEWADDR},
					    [LB_MARKED_ROUTES] = {RTM_DELROUTE, RTM_NEWROUTE}};
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *n = lb_netlink_request(
		buf, types[list][present], NLM_F_ACK | (present ? NLM_F_CREATE | NLM_F_EXCL : 0));
	int err;

	if (list == LB_MARKED_ON_LO)
		marked_put_address(n, mark, *addr);
	else
		marked_put_route(n, mark, *addr);
	err = lb_netlink_ask(NETLINK_ROUTE, n, NULL, NULL);
	if (present ? err == -EEXIST : err == -ESRCH || err == -EADDRNOTAVAIL)
		return 0;
	return err;
}

struct removal {
	struct lb_addr addr;
	int err;
};

static void marked_remove_copy(void *removal, const struct lb_assignment *a)
{
	struct removal *r = removal;
	LB_NETLINK_REQUEST buf[128];
	struct ifaddrmsg *m;
	struct nlmsghdr *n;
	int err;

	if (a->ifindex == LOOPBACK || !lb_addr_equal(&a->addr, &r->addr) ||
	    a->network.bits != 8 * marked_len(&r->addr))
		return;
	n = lb_netlink_request(buf, RTM_DELADDR, NLM_F_ACK);
	m = mnl_nlmsg_put_extra_header(n, sizeof(*m));
	*m = (struct ifaddrmsg){.ifa_family = a->network.family,
				.ifa_prefixlen = a->network.bits,
				.ifa_index = a->ifindex};
	mnl_attr_put(n, IFA_LOCAL, marked_len(&r->addr), marked_bytes(&r->addr));
	err = lb_netlink_ask(NETLINK_ROUTE, n, NULL, NULL);
	if (err && err != -EADDRNOTAVAIL)
		r->err = err;
}

int lb_marked_remove_copies(const struct lb_addr *addr)
{
	struct removal r = {*addr};

	return lb_host_each_assignment(marked_remove_copy, &r) ?: r.err;
}
