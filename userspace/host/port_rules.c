/* SPDX-License-Identifier: MIT */
/*
 * See port_rules.h. The other host's port is the destination in chains that our packets pass on
 * their way out, and the source in those that its answers pass. Each direction is read by itself,
 * again and again until no jump leads to a further chain.
 */
#include "host/port_rules.h"

#include <arpa/inet.h>
#include <string.h>
#include <sys/param.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/xt_conntrack.h>
#include <linux/netfilter/xt_multiport.h>
#include <linux/netfilter/xt_tcpudp.h>

#include "base/hash.h"
#include "host/nftables.h"
#include "host/nftables_message.h"

/* Expressions and matches of iptables that see no port, unless another one has loaded it. */
#define BLIND_EXPRESSIONS                                                                         \
	" bitwise byteorder cmp connlimit counter dynset exthdr fib flow_offload last limit log " \
	"notrack numgen objref quota range redir reject rt "
#define BLIND_MATCHES                                                                              \
	" addrtype cgroup comment connlimit connmark dscp hl iprange length limit mac mark owner " \
	"physdev pkttype policy recent rpfilter rt state statistic tcpmss tos ttl "

struct scan {
	struct lb_port_rules *found;
	bool out; /* the direction */
	/* Hashes of the chains that packets reach. A collision only makes more ports special. */
	struct lb_port_set reached;
	bool grown;
	/* The current rule. */
	uint64_t table;
	bool applies;  /* TCP packets of this direction get to the current expression */
	bool protocol; /* the last expression has loaded the IP protocol */
	bool port;     /* the port is loaded, and only comparisons have followed */
	bool compared;
	uint32_t min, max; /* the ports that those let pass */
};

/* --- chains ----------------------------------------------------------------------------------- */

static void scan_enter_table(struct scan *s, const struct nlmsghdr *n, uint16_t type)
{
	const struct nfgenmsg *m = mnl_nlmsg_get_payload(n);

	s->table = (uint64_t)lb_hash_name(lb_nft_text(lb_nft_top(n, type))) << 32 | m->nfgen_family;
}

/* The name "" stands for all chains of the table that have no hook. */
static uint16_t scan_chain(const struct scan *s, const char *name)
{
	return (uint16_t)lb_hash_mix(s->table + lb_hash_name(name));
}

static void scan_reach(struct scan *s, const char *name)
{
	uint16_t chain = scan_chain(s, name);

	s->grown |= !lb_port_set_has(&s->reached, chain);
	lb_port_set_add(&s->reached, chain, chain);
}

static bool scan_passes(const struct scan *s, uint8_t family, uint32_t hook)
{
	if (family == NFPROTO_NETDEV)
		return s->out == (hook == NF_NETDEV_EGRESS);
	return hook != NF_INET_FORWARD &&
	       s->out == (hook == NF_INET_LOCAL_OUT || hook == NF_INET_POST_ROUTING);
}

static int scan_on_chain(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *hook = lb_nft_top(n, NFTA_CHAIN_HOOK);
	const struct nfgenmsg *m = mnl_nlmsg_get_payload(n);
	struct scan *s = arg;

	scan_enter_table(s, n, NFTA_CHAIN_TABLE);
	if (hook ? scan_passes(s, m->nfgen_family, lb_nft_number(hook, NFTA_HOOK_HOOKNUM))
		 : lb_port_set_has(&s->reached, scan_chain(s, "")))
		scan_reach(s, lb_nft_text(lb_nft_top(n, NFTA_CHAIN_NAME)));
	return MNL_CB_OK;
}

/* --- conditions ------------------------------------------------------------------------------- */

static void scan_give_up(struct scan *s)
{
	memset(&s->found->special, 0xff, sizeof(s->found->special));
}

/* A condition tells <min>..<max> from the other ports. The smaller part is the special one. */
static void scan_split(struct scan *s, uint32_t min, uint32_t max)
{
	if (min > max || max > UINT16_MAX)
		return;
	if (max - min < LB_PORTS_MAX / 2) {
		lb_port_set_add(&s->found->special, min, max);
		return;
	}
	if (min)
		lb_port_set_add(&s->found->special, 0, min - 1);
	if (max < UINT16_MAX)
		lb_port_set_add(&s->found->special, max + 1, UINT16_MAX);
}

/* Returns false if the expression is no comparison. */
static bool scan_compare(struct scan *s, const char *name, const struct nlattr *data)
{
	uint32_t op, port;

	if (!strcmp(name, "range")) {
		scan_split(s,
			   lb_nft_number(lb_netlink_inside(data, NFTA_RANGE_FROM_DATA),
					 NFTA_DATA_VALUE),
			   lb_nft_number(lb_netlink_inside(data, NFTA_RANGE_TO_DATA),
					 NFTA_DATA_VALUE));
		return true;
	}
	if (strcmp(name, "cmp") != 0)
		return false;
	op = lb_nft_number(data, NFTA_CMP_OP);
	port = lb_nft_number(lb_netlink_inside(data, NFTA_CMP_DATA), NFTA_DATA_VALUE);
	if (op == NFT_CMP_EQ || op == NFT_CMP_NEQ)
		scan_split(s, port, port);
	else if (op == NFT_CMP_GT || op == NFT_CMP_GTE)
		s->min = MAX(s->min, port + (op == NFT_CMP_GT));
	else
		s->max = MIN(s->max, port - (op == NFT_CMP_LT));
	return true;
}

/* A port that is not compared goes into a set, a hash or some arithmetic. */
static void scan_end_port(struct scan *s)
{
	if (s->port && !s->compared)
		scan_give_up(s);
	else if (s->port)
		scan_split(s, s->min, s->max);
	s->port = s->compared = false;
	s->min = 0;
	s->max = UINT16_MAX;
}

/* Returns false if it may see the port in a way that is not understood, like the next three. */
static bool scan_payload(struct scan *s, const struct nlattr *data)
{
	uint32_t base = lb_nft_number(data, NFTA_PAYLOAD_BASE), at = s->out ? 2 : 0;
	uint32_t offset = lb_nft_number(data, NFTA_PAYLOAD_OFFSET);
	uint32_t len = lb_nft_number(data, NFTA_PAYLOAD_LEN);

	/* The protocol of IPv4, and the next header of IPv6. */
	s->protocol =
		base == NFT_PAYLOAD_NETWORK_HEADER && len == 1 && (offset == 9 || offset == 6);
	if (base != NFT_PAYLOAD_TRANSPORT_HEADER || offset >= at + 2 || offset + len <= at)
		return true;
	s->port = offset == at && len == 2;
	return s->port;
}

static bool scan_multiport(struct scan *s, const struct nlattr *info)
{
	struct xt_multiport_v1 m;

	if (!lb_nft_copy(info, &m, sizeof(m)))
		return false;
	if (m.flags == (s->out ? XT_MULTIPORT_SOURCE : XT_MULTIPORT_DESTINATION))
		return true;
	for (size_t i = 0; i < m.count && i < XT_MULTI_PORTS; i++) {
		size_t first = i;

		i += m.pflags[i] && i + 1 < XT_MULTI_PORTS;
		scan_split(s, m.ports[first], m.ports[i]);
	}
	return true;
}

static bool scan_match(struct scan *s, const struct nlattr *data)
{
	const char *name = lb_nft_text(lb_netlink_inside(data, NFTA_MATCH_NAME));
	const struct nlattr *info = lb_netlink_inside(data, NFTA_MATCH_INFO);
	struct xt_conntrack_mtinfo1 ct;
	struct xt_tcp tcp;

	if (!strcmp(name, "tcp") && lb_nft_copy(info, &tcp, sizeof(tcp))) {
		const uint16_t *ports = s->out ? tcp.dpts : tcp.spts;

		scan_split(s, ports[0], ports[1]);
		return true;
	}
	if (!strcmp(name, "conntrack") && lb_nft_copy(info, &ct, sizeof(ct)))
		return !(ct.match_flags & (XT_CONNTRACK_ORIGDST_PORT | XT_CONNTRACK_REPLSRC_PORT));
	return strcmp(name, "multiport") ? lb_nft_is_among(name, BLIND_MATCHES)
					 : scan_multiport(s, info);
}

static bool scan_other(struct scan *s, const char *name, const struct nlattr *data)
{
	if (!strcmp(name, "payload"))
		return scan_payload(s, data);
	if (!strcmp(name, "match"))
		return scan_match(s, data);
	if (!strcmp(name, "ct"))
		return lb_nft_number(data, NFTA_CT_KEY) != NFT_CT_PROTO_SRC &&
		       lb_nft_number(data, NFTA_CT_KEY) != NFT_CT_PROTO_DST;
	if (!strcmp(name, "target")) {
		name = lb_nft_text(lb_netlink_inside(data, NFTA_TARGET_NAME));
		s->found->masquerades |=
			s->out && lb_nft_is_among(name, " MASQUERADE SNAT NETMAP ");
		return !lb_nft_is_among(name, " NFQUEUE HMARK ");
	}
	if (!strcmp(name, "meta")) {
		s->protocol = lb_nft_number(data, NFTA_META_KEY) == NFT_META_L4PROTO;
	} else if (!strcmp(name, "masq") || !strcmp(name, "nat")) {
		s->found->masquerades |=
			s->out && (!strcmp(name, "masq") ||
				   lb_nft_number(data, NFTA_NAT_TYPE) == NFT_NAT_SNAT);
	} else if (!strcmp(name, "immediate")) {
		name = lb_nft_jump(data, NFTA_IMMEDIATE_DATA);
		if (*name)
			scan_reach(s, name);
	} else if (!strcmp(name, "lookup")) {
		if (lb_nft_number(data, NFTA_LOOKUP_DREG) == NFT_REG_VERDICT)
			scan_reach(s, "");
	} else {
		return lb_nft_is_among(name, BLIND_EXPRESSIONS);
	}
	return true;
}

static void scan_expression(struct scan *s, const char *name, const struct nlattr *data)
{
	if (s->port && scan_compare(s, name, data)) {
		s->compared = true;
		return;
	}
	scan_end_port(s);
	if (s->protocol && !strcmp(name, "cmp") && lb_nft_number(data, NFTA_CMP_OP) == NFT_CMP_EQ)
		s->applies = lb_nft_number(lb_netlink_inside(data, NFTA_CMP_DATA),
					   NFTA_DATA_VALUE) == IPPROTO_TCP;
	s->protocol = false;
	if (!scan_other(s, name, data))
		scan_give_up(s);
}

static int scan_on_rule(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *all = lb_nft_top(n, NFTA_RULE_EXPRESSIONS), *e;
	struct scan *s = arg;

	scan_enter_table(s, n, NFTA_RULE_TABLE);
	s->applies = lb_port_set_has(&s->reached,
				     scan_chain(s, lb_nft_text(lb_nft_top(n, NFTA_RULE_CHAIN))));
	s->protocol = false;
	if (!all)
		return MNL_CB_OK;
	mnl_attr_for_each_nested(e, all)
	{
		if (s->applies)
			scan_expression(s, lb_nft_text(lb_netlink_inside(e, NFTA_EXPR_NAME)),
					lb_netlink_inside(e, NFTA_EXPR_DATA));
	}
	scan_end_port(s);
	return MNL_CB_OK;
}

static int scan_direction(struct lb_port_rules *found, bool out)
{
	struct scan s = {.found = found, .out = out};
	int err;

	do {
		err = lb_nftables_dump(NFT_MSG_GETCHAIN, scan_on_chain, &s);
		s.grown = false;
		if (!err)
			err = lb_nftables_dump(NFT_MSG_GETRULE, scan_on_rule, &s);
	} while (!err && s.grown);
	return err;
}

int lb_port_rules_read(struct lb_port_rules *ret)
{
	struct lb_port_rules found = {};
	int err = scan_direction(&found, true) ?: scan_direction(&found, false);

	if (!err)
		*ret = found;
	return err;
}
