/* SPDX-License-Identifier: MIT */
/* See source_rules.h. */
#include "host/source_rules.h"

#include <errno.h>
#include <netinet/ip.h>
#include <netinet/ip6.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/xt_conntrack.h>

#include "base/cleanup.h"
#include "host/nftables.h"
#include "host/nftables_message.h"
#include "host/nftables_walk.h"
#include "host/port_rules.h"

/* Matches of iptables to which all clients of other hosts look the same. */
#define BLIND_MATCHES                                                                              \
	" addrtype cgroup comment connmark dscp hl icmp icmp6 length limit mark multiport nfacct " \
	"owner physdev pkttype policy rt state statistic tcp tcpmss tos ttl udp "

enum { IPV4 = 1, IPV6 = 2, BOTH = IPV4 | IPV6 };

struct search {
	struct lb_nft_walk walk;
	uint32_t found; /* families, in the rules before the current one */
	struct reading {
		uint32_t found;
		uint32_t loaded; /* the families whose source address awaits its comparison */
		bool protocol;   /* the last expression has loaded the IP protocol */
	} rule;
};

/* kube-proxy and ufw have rules for loopback and link-local sources, which no client keeps. */
static bool source_is_no_client(uint32_t family, const struct nlattr *value)
{
	struct in6_addr addr = {};

	if (!value || mnl_attr_get_payload_len(value) > sizeof(addr))
		return false;
	memcpy(&addr, mnl_attr_get_payload(value), mnl_attr_get_payload_len(value));
	if (family == IPV4)
		return addr.s6_addr[0] == IN_LOOPBACKNET;
	return family == IPV6 && (IN6_IS_ADDR_LOOPBACK(&addr) || IN6_IS_ADDR_LINKLOCAL(&addr));
}

/* Returns false if the rule is for another protocol than TCP. */
static bool source_compare(struct reading *r, const struct nlattr *data)
{
	const struct nlattr *with = lb_netlink_inside(data, NFTA_CMP_DATA);
	uint32_t op = lb_nft_number(data, NFTA_CMP_OP);

	if ((op == NFT_CMP_EQ || op == NFT_CMP_NEQ) &&
	    source_is_no_client(r->loaded, lb_netlink_inside(with, NFTA_DATA_VALUE)))
		r->loaded = 0;
	return !r->protocol || op != NFT_CMP_EQ ||
	       lb_nft_number(with, NFTA_DATA_VALUE) == IPPROTO_TCP;
}

static void source_load(struct reading *r, const struct nlattr *data)
{
	uint32_t offset = lb_nft_number(data, NFTA_PAYLOAD_OFFSET);

	if (lb_nft_number(data, NFTA_PAYLOAD_BASE) != NFT_PAYLOAD_NETWORK_HEADER)
		return;
	r->protocol = lb_nft_number(data, NFTA_PAYLOAD_LEN) == 1 &&
		      (offset == offsetof(struct iphdr, protocol) ||
		       offset == offsetof(struct ip6_hdr, ip6_nxt));
	if (offset == offsetof(struct iphdr, saddr))
		r->loaded = IPV4;
	if (offset == offsetof(struct ip6_hdr, ip6_src))
		r->loaded = IPV6;
}

static bool source_is_in_match(const struct nlattr *data)
{
	const char *name = lb_nft_text(lb_netlink_inside(data, NFTA_MATCH_NAME));
	struct xt_conntrack_mtinfo1 ct;

	if (!strcmp(name, "conntrack") &&
	    lb_nft_copy(lb_netlink_inside(data, NFTA_MATCH_INFO), &ct, sizeof(ct)))
		return ct.match_flags & (XT_CONNTRACK_ORIGSRC | XT_CONNTRACK_REPLDST);
	return !lb_nft_is_among(name, BLIND_MATCHES);
}

/* Whether an expression may see the source address without loading it from the packet. */
static bool source_is_in(const char *name, const struct nlattr *data)
{
	uint32_t key;

	if (!strcmp(name, "match"))
		return source_is_in_match(data);
	if (!strcmp(name, "target"))
		return lb_nft_is_among(lb_nft_text(lb_netlink_inside(data, NFTA_TARGET_NAME)),
				       " NFQUEUE HMARK ");
	if (strcmp(name, "ct") != 0)
		return !strcmp(name, "queue");
	key = lb_nft_number(data, NFTA_CT_KEY);
	if (lb_nft_number(data, NFTA_CT_DIRECTION) == IP_CT_DIR_REPLY)
		return key == NFT_CT_DST || key == NFT_CT_DST_IP || key == NFT_CT_DST_IP6;
	return key == NFT_CT_SRC || key == NFT_CT_SRC_IP || key == NFT_CT_SRC_IP6;
}

static bool source_on_expression(struct lb_nft_walk *w, const char *name, const struct nlattr *data)
{
	struct reading *r = &lb_container_of(w, struct search, walk)->rule;

	if (r->loaded && !strcmp(name, "bitwise"))
		return true;
	if (!strcmp(name, "cmp") && !source_compare(r, data)) {
		*r = (struct reading){};
		return false;
	}
	*r = (struct reading){.found = r->found | r->loaded};
	if (!strcmp(name, "payload"))
		source_load(r, data);
	else if (!strcmp(name, "meta"))
		r->protocol = lb_nft_number(data, NFTA_META_KEY) == NFT_META_L4PROTO;
	else if (source_is_in(name, data))
		r->found = BOTH;
	if (w->family != NFPROTO_INET)
		r->found &= w->family == NFPROTO_IPV6 ? IPV6 : IPV4;
	return true;
}

static void source_on_rule(struct lb_nft_walk *w)
{
	struct search *s = lb_container_of(w, struct search, walk);

	s->found |= s->rule.found;
	s->rule = (struct reading){};
}

static void source_follow_nftables(struct lb_source_rules *r)
{
	struct search s = {{1u << NF_INET_LOCAL_OUT | 1u << NF_INET_POST_ROUTING, source_on_rule,
			    source_on_expression}};
	uint32_t generation = 0;
	int err = lb_nftables_generation(&generation);

	if (!err && r->known && generation == r->generation)
		return;
	err = err ?: lb_nft_walk(&s.walk);
	r->generation = generation;
	r->known = !err || err == -E2BIG;
	r->families = err ? BOTH : s.found | s.rule.found;
}

uint32_t lb_source_rules_follow(struct lb_source_rules *r)
{
	source_follow_nftables(r);
	return r->families | (lb_port_rules_legacy_filters_output(false) ? IPV4 : 0) |
	       (lb_port_rules_legacy_filters_output(true) ? IPV6 : 0);
}
