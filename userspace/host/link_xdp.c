/* SPDX-License-Identifier: MIT */
/* See link_xdp.h. */
#include "host/link_xdp.h"

#include <errno.h>

#include <linux/if_link.h>
#include <linux/rtnetlink.h>

#include "host/netlink_ask.h"

static int link_xdp_on_program(const struct nlattr *a, void *arg)
{
	uint16_t type = mnl_attr_get_type(a);
	struct lb_link_xdp *x = arg;

	if ((type == IFLA_XDP_DRV_PROG_ID || type == IFLA_XDP_SKB_PROG_ID) &&
	    !mnl_attr_validate(a, MNL_TYPE_U32)) {
		x->program = mnl_attr_get_u32(a);
		x->generic = type == IFLA_XDP_SKB_PROG_ID;
	}
	return MNL_CB_OK;
}

static int link_xdp_on_attribute(const struct nlattr *a, void *arg)
{
	struct lb_link_xdp *x = arg;

	if (mnl_attr_get_type(a) == IFLA_MTU && !mnl_attr_validate(a, MNL_TYPE_U32))
		x->mtu = mnl_attr_get_u32(a);
	if (mnl_attr_get_type(a) == IFLA_XDP)
		(void)mnl_attr_parse_nested(a, link_xdp_on_program, x);
	return MNL_CB_OK;
}

static int link_xdp_on_link(const struct nlmsghdr *n, void *arg)
{
	(void)mnl_attr_parse(n, sizeof(struct ifinfomsg), link_xdp_on_attribute, arg);
	return MNL_CB_STOP;
}

int lb_link_xdp_read(uint32_t ifindex, struct lb_link_xdp *ret)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETLINK, 0);
	struct ifinfomsg *link = mnl_nlmsg_put_extra_header(n, sizeof(*link));

	*ret = (struct lb_link_xdp){};
	link->ifi_index = (int)ifindex;
	mnl_attr_put_u32(n, IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS);
	return lb_netlink_ask(NETLINK_ROUTE, n, link_xdp_on_link, ret);
}
