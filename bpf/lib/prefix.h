/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Cuts the address of a client to its prefix, as limits/client_key.c does for the daemon. */
#ifndef LB_BPF_LIB_PREFIX_H
#define LB_BPF_LIB_PREFIX_H

#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

/* The word of an address that begins at bit <first>, without the bits behind the prefix. */
static __always_inline __be32 prefix_word(__be32 word, __u32 bits, __u32 first)
{
	if (bits >= first + 32)
		return word;
	return bits <= first ? 0 : word & bpf_htonl(~0u << ((first + 32 - bits) & 31));
}

/* <addr> may be an IPv4 address, mapped: it stays whole. */
static __always_inline void prefix_cut(const __be32 addr[4], __u32 ipv6_prefix, __be32 ret[4])
{
	bool ipv4 = !addr[0] && !addr[1] && addr[2] == bpf_htonl(0xffff);
	__u32 bits = ipv4 ? 128 : ipv6_prefix;

	for (__u32 i = 0; i < 4; i++)
		ret[i] = prefix_word(addr[i], bits, 32 * i);
}

#endif
