/* SPDX-License-Identifier: MIT */
/* What the generator of `make bench-packets` and its BPF programs both know about a packet. */
#ifndef PACKETS_WIRE_H
#define PACKETS_WIRE_H

#include <stdbool.h>

#include <linux/types.h>

#define WIRE_LOAD    0x4c4c4c4cu /* the sink counts and drops such a packet */
#define WIRE_REQUEST 0x52525252u /* the backend answers such a packet */

/* A check of every packet would add to the time that is measured. A prime meets all flows. */
#define WIRE_CHECK_EVERY 17u

/* The payload of a client's packet. With WIRE_LOAD it says how the packet must arrive. */
struct wire_payload {
	__u32 mark;
	union {
		__u32 addresses; /* WIRE_LOAD: wire_digest() */
		__u32 flow;      /* WIRE_REQUEST */
	};
	__be32 ports, seq;
};

struct wire_format {
	bool ipv6, udp;
};

enum wire_leg { WIRE_CLIENTS, WIRE_BACKENDS, WIRE_LEGS };

/* An interface, and the start of the frames that leave by it: destination and source. */
struct wire_port {
	__u32 ifindex;
	__u8 macs[12];
};

struct wire_counts {
	__u64 arrived, checked, wrong;
};

/* All lengths and offsets count words of four bytes. */
static inline __u32 wire_ip_words(struct wire_format f)
{
	return f.ipv6 ? 10 : 5;
}

/* The offset of the source address, which the destination follows. */
static inline __u32 wire_source_at(struct wire_format f)
{
	return f.ipv6 ? 2 : 3;
}

/* A TCP header has timestamps. */
static inline __u32 wire_transport_words(struct wire_format f)
{
	return f.udp ? 2 : 8;
}

/* The Internet checksum's sum of <start> and some words. */
static inline __u16 wire_sum(const __u32 *word, __u32 count, __u64 start)
{
	for (__u32 i = 0; i < count; i++)
		start += word[i];
	for (int i = 0; i < 4; i++)
		start = (start & 0xffff) + (start >> 16);
	return (__u16)start;
}

/* One word that stands for both addresses of the IP header <ip>. */
static inline __u32 wire_digest(const __u32 *ip, struct wire_format f)
{
	__u32 digest = 0;

	for (__u32 i = wire_source_at(f); i < wire_ip_words(f); i++)
		digest = digest * 31 + ip[i];
	return digest;
}

#endif
