/* SPDX-License-Identifier: MIT */
/* See veth.h. */
#include "host/veth.h"

#include <arpa/inet.h>
#include <net/if.h>

#include <linux/rtnetlink.h>
#include <linux/veth.h>

#include "host/netlink_ask.h"

/* The name of both ends of the link. */
#define LINK "selftest"

#define CREATE (NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK)

int lb_veth_add(int other)
{
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *h = lb_netlink_request(buf, RTM_NEWLINK, CREATE);
	struct nlattr *info, *data, *peer;

	mnl_nlmsg_put_extra_header(h, sizeof(struct ifinfomsg));
	mnl_attr_put_strz(h, IFLA_IFNAME, LINK);
	info = mnl_attr_nest_start(h, IFLA_LINKINFO);
	mnl_attr_put_strz(h, IFLA_INFO_KIND, "veth");
	data = mnl_attr_nest_start(h, IFLA_INFO_DATA);
	peer = mnl_attr_nest_start(h, VETH_INFO_PEER);
	mnl_nlmsg_put_extra_header(h, sizeof(struct ifinfomsg));
	mnl_attr_put_strz(h, IFLA_IFNAME, LINK);
	mnl_attr_put_u32(h, IFLA_NET_NS_FD, (uint32_t)other);
	mnl_attr_nest_end(h, peer);
	mnl_attr_nest_end(h, data);
	mnl_attr_nest_end(h, info);
	return lb_netlink_ask(NETLINK_ROUTE, h, NULL, NULL);
}

static int veth_set_up(const char *name)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *h = lb_netlink_request(buf, RTM_SETLINK, NLM_F_ACK);
	struct ifinfomsg *link = mnl_nlmsg_put_extra_header(h, sizeof(*link));

	link->ifi_flags = link->ifi_change = IFF_UP;
	mnl_attr_put_strz(h, IFLA_IFNAME, name);
	return lb_netlink_ask(NETLINK_ROUTE, h, NULL, NULL);
}

int lb_veth_configure(const char *address)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *h = lb_netlink_request(buf, RTM_NEWADDR, CREATE);
	struct ifaddrmsg *a = mnl_nlmsg_put_extra_header(h, sizeof(*a));
	int err;

	*a = (struct ifaddrmsg){
		.ifa_family = AF_INET, .ifa_prefixlen = 24, .ifa_index = if_nametoindex(LINK)};
	mnl_attr_put_u32(h, IFA_LOCAL, inet_addr(address));
	err = lb_netlink_ask(NETLINK_ROUTE, h, NULL, NULL);
	if (!err)
		err = veth_set_up("lo");
	return err ? err : veth_set_up(LINK);
}
