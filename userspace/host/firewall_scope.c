/* SPDX-License-Identifier: MIT */
/* See firewall_scope.h. This file must never return a scope that is too narrow. */
#include "host/firewall_scope.h"

#include <netinet/ip.h>
#include <netinet/ip6.h>

#include <linux/netfilter.h>

#include "base/hash.h"
#include "host/nftables.h"
#include "host/nftables_message.h"

/* The numbers that nft(8) gives the types ipv4_addr and ipv6_addr. */
#define TYPE_IPV4 7u
#define TYPE_IPV6 8u

static uint8_t scope_family_of(uint32_t nfproto)
{
	return nfproto == NFPROTO_IPV4 ? AF_INET : nfproto == NFPROTO_IPV6 ? AF_INET6 : 0;
}

static uint32_t scope_address_bytes(uint8_t family)
{
	return family == AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
}

static const struct nlattr *scope_value(const struct nlattr *a, uint16_t type)
{
	return lb_netlink_inside(lb_netlink_inside(a, type), NFTA_DATA_VALUE);
}

/*
 * The prefix of <value> without the zeros at its end. So it also covers what a mask of a prefix
 * turns into <value>, and an interval that is a prefix and begins there.
 */
static struct lb_scope scope_of_value(uint8_t family, const struct nlattr *value)
{
	const size_t len = value ? mnl_attr_get_payload_len(value) : 0;
	struct lb_scope s = {.family = family, .bits = (uint8_t)(8 * len)};
	const uint8_t *bytes = (const uint8_t *)s.addr;

	if (!family || !len || len > scope_address_bytes(family))
		return (struct lb_scope){};
	(void)lb_nft_copy(value, s.addr, len);
	while (s.bits && !(bytes[(s.bits - 1) / 8] & 0x80 >> (s.bits - 1) % 8))
		s.bits--;
	return s;
}

/* --- rules ------------------------------------------------------------------------------------ */

static bool scope_loads_address(uint8_t family, const struct nlattr *payload)
{
	const uint32_t offset = lb_nft_number(payload, NFTA_PAYLOAD_OFFSET);

	if (lb_nft_number(payload, NFTA_PAYLOAD_BASE) != NFT_PAYLOAD_NETWORK_HEADER)
		return false;
	if (family == AF_INET)
		return offset == offsetof(struct iphdr, saddr) ||
		       offset == offsetof(struct iphdr, daddr);
	return offset == offsetof(struct ip6_hdr, ip6_src) ||
	       offset == offsetof(struct ip6_hdr, ip6_dst);
}

bool lb_firewall_masks_prefix(const struct nlattr *bitwise)
{
	const struct nlattr *mask = scope_value(bitwise, NFTA_BITWISE_MASK);
	const struct lb_scope ones = scope_of_value(AF_INET6, mask);
	unsigned int count = 0;

	for (size_t i = 0; i < 4; i++)
		count += (unsigned int)__builtin_popcount(ones.addr[i]);
	return mask && count == ones.bits &&
	       !scope_of_value(AF_INET6, scope_value(bitwise, NFTA_BITWISE_XOR)).bits;
}

/* Finds the first condition on an address. Nothing before it may have an effect. */
static struct lb_scope scope_of_rule(uint8_t family, const struct nlattr *expressions)
{
	enum { OTHER, FAMILY, ADDRESS } loaded = OTHER;
	const struct nlattr *e;

	mnl_attr_for_each_nested(e, expressions)
	{
		const char *name = lb_nft_text(lb_netlink_inside(e, NFTA_EXPR_NAME));
		const struct nlattr *data = lb_netlink_inside(e, NFTA_EXPR_DATA);
		bool equal = !strcmp(name, "cmp") && lb_nft_number(data, NFTA_CMP_OP) == NFT_CMP_EQ;

		if (equal && loaded == ADDRESS)
			return scope_of_value(family, scope_value(data, NFTA_CMP_DATA));
		if (equal && loaded == FAMILY)
			family = scope_family_of(lb_nft_number(
				lb_netlink_inside(data, NFTA_CMP_DATA), NFTA_DATA_VALUE));
		if (!strcmp(name, "bitwise"))
			loaded = loaded == ADDRESS && lb_firewall_masks_prefix(data) ? ADDRESS
										     : OTHER;
		else if (!strcmp(name, "payload") && lb_netlink_inside(data, NFTA_PAYLOAD_DREG))
			loaded = scope_loads_address(family, data) ? ADDRESS : OTHER;
		else if (!strcmp(name, "meta") && lb_netlink_inside(data, NFTA_META_DREG))
			loaded = lb_nft_number(data, NFTA_META_KEY) == NFT_META_NFPROTO ? FAMILY
											: OTHER;
		else if (!strcmp(name, "cmp"))
			loaded = OTHER;
		else
			break;
	}
	return (struct lb_scope){};
}

/* --- elements of sets ------------------------------------------------------------------------- */

static uint8_t scope_family_of_set(const struct nlmsghdr *n, uint8_t nfproto,
				   struct lb_firewall_memo *memo)
{
	const char *table = lb_nft_text(lb_nft_top(n, NFTA_SET_ELEM_LIST_TABLE));
	const char *name = lb_nft_text(lb_nft_top(n, NFTA_SET_ELEM_LIST_SET));
	const uint64_t hash =
		lb_hash_mix(lb_hash(table, strlen(table)) + nfproto) ^ lb_hash(name, strlen(name));
	struct lb_nftables_set set = {};

	if (memo->set == hash)
		return memo->family;
	(void)lb_nftables_set(nfproto, table, name, &set);
	memo->set = hash;
	memo->family = 0;
	memo->has_intervals = set.flags & NFT_SET_INTERVAL;
	if (set.key_type == TYPE_IPV4 || set.key_type == TYPE_IPV6)
		memo->family = set.key_type == TYPE_IPV4 ? AF_INET : AF_INET6;
	return memo->family;
}

/* The kernel reports each element alone, and an interval as its start and then its end. */
static bool scope_of_element(const struct nlmsghdr *n, uint8_t nfproto,
			     struct lb_firewall_memo *memo, struct lb_scope *ret)
{
	const struct nlattr *element =
		lb_netlink_inside(lb_nft_top(n, NFTA_SET_ELEM_LIST_ELEMENTS), NFTA_LIST_ELEM);
	const uint32_t flags = lb_nft_number(element, NFTA_SET_ELEM_FLAGS);
	const bool is_end = flags != UINT32_MAX && flags & NFT_SET_ELEM_INTERVAL_END;
	const struct lb_firewall_memo was = *memo;
	const struct lb_scope key = scope_of_value(scope_family_of_set(n, nfproto, memo),
						   scope_value(element, NFTA_SET_ELEM_KEY));

	memo->is_open = false;
	if (!key.family || lb_netlink_inside(element, NFTA_SET_ELEM_KEY_END) ||
	    (was.is_open && (!is_end || was.set != memo->set)))
		return true;
	/* A set that is not empty begins with an end at address zero. */
	if (is_end && !was.is_open)
		return key.bits;
	if (memo->has_intervals && !is_end) {
		memo->start = key;
		memo->is_open = true;
		return false;
	}
	*ret = key;
	if (is_end)
		lb_scope_widen(ret, &was.start);
	return true;
}

static bool scope_knows_family(uint8_t nfproto)
{
	return scope_family_of(nfproto) || nfproto == NFPROTO_INET;
}

struct lb_scope lb_firewall_scope_of_rule(uint8_t nfproto, const struct nlattr *all)
{
	return all && scope_knows_family(nfproto) ? scope_of_rule(scope_family_of(nfproto), all)
						  : (struct lb_scope){};
}

bool lb_firewall_scope_of(const struct nlmsghdr *n, struct lb_firewall_memo *memo,
			  struct lb_scope *ret)
{
	const uint8_t nfproto = ((const struct nfgenmsg *)mnl_nlmsg_get_payload(n))->nfgen_family;
	const uint16_t type = NFNL_MSG_TYPE(n->nlmsg_type);

	*ret = (struct lb_scope){};
	if ((type == NFT_MSG_NEWSETELEM || type == NFT_MSG_DELSETELEM) &&
	    scope_knows_family(nfproto))
		return scope_of_element(n, nfproto, memo, ret);
	if ((type == NFT_MSG_NEWRULE || type == NFT_MSG_DELRULE) && !memo->is_open &&
	    !(n->nlmsg_flags & NLM_F_REPLACE))
		*ret = lb_firewall_scope_of_rule(nfproto, lb_nft_top(n, NFTA_RULE_EXPRESSIONS));
	memo->is_open = false;
	return true;
}
