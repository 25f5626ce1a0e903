/* SPDX-License-Identifier: MIT */
/* See route_message.h. */
#include "host/route_message.h"

#include <stddef.h>
#include <string.h>
#include <sys/socket.h>

#include "host/netlink_ask.h"

/* Reads the gateway from an attribute of a route or of one of its next hops. */
static void message_read_gateway(const struct nlattr *a, uint8_t family, struct lb_next_hop *hop)
{
	uint16_t type = mnl_attr_get_type(a);

	if (type == RTA_GATEWAY && lb_netlink_address(a, 0, hop->gateway.addr))
		hop->gateway.family = family;
	/* An IPv4 route may have an IPv6 gateway, which stands behind its address family. */
	if (type == RTA_VIA && lb_netlink_address(a, sizeof(struct rtvia), hop->gateway.addr))
		hop->gateway.family = AF_INET6;
}

static void message_read_hops(const struct nlattr *list, struct lb_route_message *m)
{
	const struct rtnexthop *nh = mnl_attr_get_payload(list);
	int left = mnl_attr_get_payload_len(list);

	m->multipath = true;
	for (m->hops_count = 0; RTNH_OK(nh, left) && m->hops_count < LB_NEXT_HOPS_MAX;
	     m->hops_count++) {
		struct lb_next_hop *hop = &m->hops[m->hops_count];
		const struct nlattr *attr = NULL; /* the name that the macro uses */

		*hop = (struct lb_next_hop){.ifindex = (uint32_t)nh->rtnh_ifindex};
		mnl_attr_for_each_payload((void *)RTNH_DATA(nh), nh->rtnh_len - sizeof(*nh))
		{
			message_read_gateway(attr, m->header.rtm_family, hop);
		}
		left -= RTNH_ALIGN(nh->rtnh_len);
		nh = RTNH_NEXT(nh);
	}
}

void lb_route_message_parse(const struct nlmsghdr *n, struct lb_route_message *ret)
{
	const struct rtmsg *header = mnl_nlmsg_get_payload(n);
	const struct nlattr *a;

	memset(ret, 0, offsetof(struct lb_route_message, hops[1]));
	ret->header = *header;
	ret->to = (struct lb_scope){.family = header->rtm_family, .bits = header->rtm_dst_len};
	ret->table = header->rtm_table;
	mnl_attr_for_each(a, n, sizeof(*header))
	{
		switch (mnl_attr_get_type(a)) {
		case RTA_DST:
			(void)lb_netlink_address(a, 0, ret->to.addr);
			break;
		case RTA_PREFSRC:
			ret->has_source = lb_netlink_address(a, 0, ret->source);
			break;
		case RTA_TABLE:
			ret->table = mnl_attr_get_u32(a);
			break;
		case RTA_PRIORITY:
			ret->priority = mnl_attr_get_u32(a);
			break;
		case RTA_METRICS:
			ret->metrics = lb_route_metrics_of(header, a);
			break;
		case RTA_ENCAP:
			ret->encapsulated = true;
			break;
		case RTA_OIF:
			ret->hops[0].ifindex = mnl_attr_get_u32(a);
			ret->hops_count = 1;
			break;
		case RTA_MULTIPATH:
			message_read_hops(a, ret);
			break;
		default:
			message_read_gateway(a, header->rtm_family, &ret->hops[0]);
		}
	}
}

struct dump {
	bool (*fn)(void *arg, const struct lb_route_message *m);
	void (*restart)(void *arg);
	void *arg;
};

static int message_on_route(const struct nlmsghdr *n, void *arg)
{
	const struct dump *to = arg;
	struct lb_route_message m;

	if (n->nlmsg_type != RTM_NEWROUTE)
		return MNL_CB_OK;
	lb_route_message_parse(n, &m);
	if (m.to.family != AF_INET && m.to.family != AF_INET6)
		return MNL_CB_OK;
	return to->fn(to->arg, &m) ? MNL_CB_OK : MNL_CB_STOP;
}

static void message_restart(void *arg)
{
	const struct dump *to = arg;

	to->restart(to->arg);
}

int lb_route_message_dump(uint8_t family, bool (*fn)(void *arg, const struct lb_route_message *m),
			  void (*restart)(void *arg), void *arg)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETROUTE, NLM_F_DUMP);
	struct rtmsg *header = mnl_nlmsg_put_extra_header(n, sizeof(*header));
	struct dump to = {fn, restart, arg};

	header->rtm_family = family;
	return lb_netlink_dump(NETLINK_ROUTE, n, message_on_route, restart ? message_restart : NULL,
			       &to);
}
