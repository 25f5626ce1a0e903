/* SPDX-License-Identifier: MIT */
/* Reads the attributes of nftables' messages, each of which may be missing. Pure. */
#ifndef LB_HOST_NFTABLES_MESSAGE_H
#define LB_HOST_NFTABLES_MESSAGE_H

#include <string.h>

#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>

#include "host/netlink_ask.h"

static inline const struct nlattr *lb_nft_top(const struct nlmsghdr *n, uint16_t type)
{
	return lb_netlink_attribute(n, sizeof(struct nfgenmsg), type);
}

/* A big-endian number of up to four bytes; UINT32_MAX: there is none. */
static inline uint32_t lb_nft_number(const struct nlattr *a, uint16_t type)
{
	const struct nlattr *value = lb_netlink_inside(a, type);
	uint32_t number = value ? 0 : UINT32_MAX;

	for (size_t i = 0; value && i < mnl_attr_get_payload_len(value); i++)
		number = number << 8 | ((const uint8_t *)mnl_attr_get_payload(value))[i];
	return number;
}

static inline const char *lb_nft_text(const struct nlattr *a)
{
	return a && !mnl_attr_validate(a, MNL_TYPE_NUL_STRING) ? mnl_attr_get_str(a) : "";
}

static inline bool lb_nft_copy(const struct nlattr *a, void *to, size_t size)
{
	return a && mnl_attr_get_payload_len(a) >= size &&
	       memcpy(to, mnl_attr_get_payload(a), size);
}

/* The chain to which the value <type> in <a> jumps; "": it is no jump. */
static inline const char *lb_nft_jump(const struct nlattr *a, uint16_t type)
{
	return lb_nft_text(
		lb_netlink_inside(lb_netlink_inside(lb_netlink_inside(a, type), NFTA_DATA_VERDICT),
				  NFTA_VERDICT_CHAIN));
}

/* <words> begins and ends with a space. */
static inline bool lb_nft_is_among(const char *word, const char *words)
{
	for (const char *at = words; *word && (at = strstr(at + 1, word));)
		if (at[-1] == ' ' && at[strlen(word)] == ' ')
			return true;
	return false;
}

#endif
