/* SPDX-License-Identifier: MIT */
/* See assignments.h. */
#include "host/assignments.h"

#include <string.h>

#include <linux/rtnetlink.h>

#include "host/netlink_ask.h"

struct reader {
	void (*fn)(void *arg, const struct lb_assignment *a);
	void *arg;
};

static int assignments_on_message(const struct nlmsghdr *n, void *arg)
{
	const struct ifaddrmsg *m = mnl_nlmsg_get_payload(n);
	const struct reader *to = arg;
	const struct nlattr *own;
	struct lb_assignment a;
	size_t len;

	if (n->nlmsg_type != RTM_NEWADDR || (m->ifa_family != AF_INET && m->ifa_family != AF_INET6))
		return MNL_CB_OK;
	/* At a point-to-point interface IFA_ADDRESS is the other end. */
	own = lb_netlink_attribute(n, sizeof(*m), IFA_LOCAL)
		      ?: lb_netlink_attribute(n, sizeof(*m), IFA_ADDRESS);
	len = m->ifa_family == AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
	if (!own || mnl_attr_get_payload_len(own) != len)
		return MNL_CB_OK;
	a = (struct lb_assignment){
		.network = {.family = m->ifa_family, .bits = m->ifa_prefixlen},
		.ifindex = m->ifa_index,
		.host_scope = m->ifa_scope == RT_SCOPE_HOST,
		.duplicate = m->ifa_flags & IFA_F_DADFAILED,
	};
	memset(&a.addr, 0, sizeof(a.addr));
	a.addr.sa.sa_family = m->ifa_family;
	memcpy(a.network.addr, mnl_attr_get_payload(own), len);
	if (m->ifa_family == AF_INET)
		memcpy(&a.addr.in4.sin_addr, a.network.addr, sizeof(a.addr.in4.sin_addr));
	else
		memcpy(&a.addr.in6.sin6_addr, a.network.addr, sizeof(a.addr.in6.sin6_addr));
	to->fn(to->arg, &a);
	return MNL_CB_OK;
}

int lb_host_each_assignment(void (*fn)(void *arg, const struct lb_assignment *a), void *arg)
{
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETADDR, NLM_F_DUMP);

	mnl_nlmsg_put_extra_header(n, sizeof(struct ifaddrmsg));
	return lb_netlink_dump(NETLINK_ROUTE, n, assignments_on_message, NULL,
			       &(struct reader){fn, arg});
}
