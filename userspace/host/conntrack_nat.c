/* SPDX-License-Identifier: MIT */
/* See conntrack_nat.h. The kernel's filter only shortens the dump; this code decides. */
#include "host/conntrack_nat.h"

#include <netinet/in.h>

#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>

#include "base/server_addr.h"
#include "host/conntrack.h"
#include "host/netlink_ask.h"

/* CTA_FILTER_F_CTA_IP_SRC and _PROTO_NUM, which no header of uapi has. */
#define BY_SOURCE   (1u << 0)
#define BY_PROTOCOL (1u << 3)

struct masquerade_search {
	const struct lb_addr *sender;
	lb_masquerade_fn must_go;
	void *arg;
	uint32_t deleted;
};

/* The source or the destination of the entry's <tuple>. It has no family unless that is of UDP. */
static struct lb_addr nat_end(const struct nlmsghdr *n, uint16_t tuple, bool source)
{
	const struct nlattr *all = lb_netlink_attribute(n, sizeof(struct nfgenmsg), tuple);
	const struct nlattr *ip = lb_netlink_inside(all, CTA_TUPLE_IP);
	const struct nlattr *proto = lb_netlink_inside(all, CTA_TUPLE_PROTO);
	const struct nlattr *v4 = lb_netlink_inside(ip, source ? CTA_IP_V4_SRC : CTA_IP_V4_DST);
	const struct nlattr *v6 = lb_netlink_inside(ip, source ? CTA_IP_V6_SRC : CTA_IP_V6_DST);
	const struct nlattr *number = lb_netlink_inside(proto, CTA_PROTO_NUM);
	const struct nlattr *port =
		lb_netlink_inside(proto, source ? CTA_PROTO_SRC_PORT : CTA_PROTO_DST_PORT);
	struct lb_addr end = {0};
	__be32 bytes[4] = {0};

	if (!number || mnl_attr_get_u8(number) != IPPROTO_UDP || !port || (!v4 && !v6) ||
	    !lb_netlink_address(v4 ?: v6, 0, bytes))
		return end;
	if (v4)
		end.in4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {bytes[0]}};
	else
		lb_addr_from_bytes(&end, (const uint8_t *)bytes, 0);
	lb_addr_set_port(&end, ntohs(mnl_attr_get_u16(port)));
	return end;
}

static void nat_forget(const struct lb_addr *from, const struct lb_addr *to)
{
	struct lb_tuple answers = lb_tuple_between(to, from);

	answers.udp = true;
	lb_conntrack_forget(&answers);
}

static int nat_on_masqueraded(const struct nlmsghdr *n, void *arg)
{
	const struct lb_addr from = nat_end(n, CTA_TUPLE_ORIG, true);
	const struct lb_addr to = nat_end(n, CTA_TUPLE_ORIG, false);
	const struct lb_addr own = nat_end(n, CTA_TUPLE_REPLY, false);
	struct masquerade_search *s = arg;
	const struct lb_addr sender = lb_server_addr_at(s->sender, lb_addr_port(&from));

	if (!lb_addr_equal(&from, &sender) || lb_addr_equal(&own, &from) ||
	    !s->must_go(s->arg, &own))
		return MNL_CB_OK;
	nat_forget(&from, &to);
	s->deleted++;
	return MNL_CB_OK;
}

uint32_t lb_conntrack_forget_masqueraded(const struct lb_addr *sender, lb_masquerade_fn must_go,
					 void *arg)
{
	LB_NETLINK_REQUEST buf[128] = {0};
	struct nlmsghdr *n =
		lb_netlink_request(buf, NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET, NLM_F_DUMP);
	struct nfgenmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));
	struct nlattr *outer = mnl_attr_nest_start(n, CTA_TUPLE_ORIG), *inner;
	struct masquerade_search s = {.sender = sender, .must_go = must_go, .arg = arg};
	bool v4 = sender->sa.sa_family == AF_INET;

	if (!lb_conntrack_is_used())
		return 0;
	m->nfgen_family = (uint8_t)sender->sa.sa_family;
	if (v4) {
		inner = mnl_attr_nest_start(n, CTA_TUPLE_IP);
		mnl_attr_put_u32(n, CTA_IP_V4_SRC, sender->in4.sin_addr.s_addr);
		mnl_attr_nest_end(n, inner);
	}
	inner = mnl_attr_nest_start(n, CTA_TUPLE_PROTO);
	mnl_attr_put_u8(n, CTA_PROTO_NUM, IPPROTO_UDP);
	mnl_attr_nest_end(n, inner);
	mnl_attr_nest_end(n, outer);
	outer = mnl_attr_nest_start(n, CTA_FILTER);
	mnl_attr_put_u32(n, CTA_FILTER_ORIG_FLAGS, BY_PROTOCOL | (v4 ? BY_SOURCE : 0));
	mnl_attr_nest_end(n, outer);
	/* Without a mask, the kernel wants these bits to be set, and ignores the others. */
	mnl_attr_put_u32(n, CTA_STATUS, htonl(IPS_SRC_NAT));
	(void)lb_netlink_ask(NETLINK_NETFILTER, n, nat_on_masqueraded, &s);
	return s.deleted;
}

struct diverted_search {
	bool (*is_ours)(void *arg, const struct lb_addr *to);
	void *arg;
};

static int nat_on_diverted(const struct nlmsghdr *n, void *arg)
{
	const struct lb_addr from = nat_end(n, CTA_TUPLE_ORIG, true);
	const struct lb_addr to = nat_end(n, CTA_TUPLE_ORIG, false);
	const struct lb_addr other = nat_end(n, CTA_TUPLE_REPLY, true);
	const struct diverted_search *s = arg;

	if (to.sa.sa_family && !lb_addr_equal(&to, &other) && s->is_ours(s->arg, &to))
		nat_forget(&from, &to);
	return MNL_CB_OK;
}

void lb_conntrack_forget_diverted(bool (*is_ours)(void *arg, const struct lb_addr *to), void *arg)
{
	LB_NETLINK_REQUEST buf[64] = {0};
	struct nlmsghdr *n =
		lb_netlink_request(buf, NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET, NLM_F_DUMP);

	if (!lb_conntrack_is_used_now())
		return;
	mnl_nlmsg_put_extra_header(n, sizeof(struct nfgenmsg));
	mnl_attr_put_u32(n, CTA_STATUS, htonl(IPS_DST_NAT));
	(void)lb_netlink_ask(NETLINK_NETFILTER, n, nat_on_diverted,
			     &(struct diverted_search){is_ours, arg});
}
