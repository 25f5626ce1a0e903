/* SPDX-License-Identifier: MIT */
/*
 * Addresses and ports in the tables, for the programs and the daemon. All are in network byte
 * order. Their types have names of their own, so that the daemon can tell bpftool how to print them
 * (userspace/kernel/map_types.h).
 */
#ifndef LB_ADDRESS_H
#define LB_ADDRESS_H

#include <linux/types.h>
#include <stdbool.h>

typedef __be32 lb_ipv4;
typedef __be32 lb_ipv6[4];
typedef __be32 lb_ip[4];        /* IPv6, or IPv4 in [0]: another member says which */
typedef __be32 lb_mapped_ip[4]; /* IPv6, or IPv4 as ::ffff:a.b.c.d (RFC 4291, 2.5.5.2) */
typedef __be16 lb_port;
typedef __u8 lb_mac[6];

#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
#define LB_BE32(word) __builtin_bswap32(word)
#else
#define LB_BE32(word) (word)
#endif

/* The third word of a mapped IPv4 address. */
#define LB_MAPPED_WORD LB_BE32(0xffffu)

static inline bool lb_ip_is_mapped(const lb_mapped_ip addr)
{
	return !addr[0] && !addr[1] && addr[2] == LB_MAPPED_WORD;
}

static inline void lb_ip_map(lb_mapped_ip ret, lb_ipv4 addr)
{
	ret[0] = ret[1] = 0;
	ret[2] = LB_MAPPED_WORD;
	ret[3] = addr;
}

/* The bits of word <i> of an address that a prefix of <bits> fixes. */
static inline __be32 lb_ip_mask(__u32 bits, __u32 i)
{
	if (bits >= 32 * (i + 1))
		return ~0u;
	return bits <= 32 * i ? 0 : LB_BE32(~0u << ((32 * (i + 1) - bits) & 31));
}

/* What limits count as one client: an IPv4 address, or the first <ipv6_prefix> bits of another. */
static inline void lb_ip_client(const lb_mapped_ip addr, __u32 ipv6_prefix, lb_mapped_ip ret)
{
	__u32 bits = lb_ip_is_mapped(addr) ? 128 : ipv6_prefix;

	for (__u32 i = 0; i < 4; i++)
		ret[i] = addr[i] & lb_ip_mask(bits, i);
}

#endif
