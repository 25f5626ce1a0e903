/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Turns a TCP packet into the reset that answers it, addressed to the host or router that it came
 * from. The packet must have no IPv4 options and no IPv6 extension headers.
 */
#ifndef LB_BPF_LIB_RESET_H
#define LB_BPF_LIB_RESET_H

#include "lib/checksum.h"
#include "lib/parse.h"

#define RESET_TTL       64
#define RESET_FRAME_MIN 60 /* shortest Ethernet frame, without its checksum */
#define RESET_TCP_LEN   (sizeof(struct tcphdr))

/* What is needed of a packet to answer it. */
struct reset_cause {
	__u8 ip_at; /* bytes before the IP header; 0: it has no frame */
	bool ipv6;
	__be16 sport, dport;
	bool acknowledges; /* it has the flag ACK; otherwise it is a SYN */
	__be32 seq, ack;
	__be16 check; /* TCP's checksum */
};

static __always_inline __u64 reset_sum(const void *p, __u32 len)
{
	const __be16 *word = p;
	__u64 sum = 0;

	for (__u32 i = 0; i < len / 2; i++)
		sum += word[i];
	return sum;
}

/* The header that answers <s>: RFC 9293, 3.5.2. */
static __always_inline void reset_fill_tcp(struct tcphdr *th, const struct reset_cause *s)
{
	__builtin_memset(th, 0, sizeof(*th));
	th->source = s->dport;
	th->dest = s->sport;
	th->doff = RESET_TCP_LEN / 4;
	th->rst = 1;
	if (s->acknowledges) {
		th->seq = s->ack;
		return;
	}
	th->ack_seq = bpf_htonl(bpf_ntohl(s->seq) + 1);
	th->ack = 1;
}

/*
 * Returns the checksum for <th>. <addresses> is the sum of both addresses, and <old_len> the length
 * of the TCP segment that is answered.
 *
 * A packet of this host, or of a guest on it, may have only the sum of its pseudo header there
 * (CHECKSUM_PARTIAL), and the kernel or the card adds the rest when the packet leaves. The answer
 * is the same packet, so it needs the same kind of sum. <partial> says whether that can be.
 */
static __always_inline __u16 reset_checksum(const struct tcphdr *th, const struct reset_cause *s,
					    __u64 addresses, __u32 old_len, bool partial)
{
	__u64 pseudo = addresses + bpf_htons(IPPROTO_TCP);

	if (partial && s->check == checksum_fold(pseudo + bpf_htons(old_len)))
		return checksum_fold(pseudo + bpf_htons(RESET_TCP_LEN));
	return ~checksum_fold(pseudo + bpf_htons(RESET_TCP_LEN) + reset_sum(th, sizeof(*th)));
}

struct reset_v4 {
	struct iphdr ip;
	struct tcphdr th;
} __attribute__((packed, aligned(4)));

struct reset_v6 {
	struct ipv6hdr ip;
	struct tcphdr th;
} __attribute__((packed, aligned(4)));

/* Turns the IPv4 header and the TCP header of the packet around. */
static __always_inline void reset_fill_v4(struct reset_v4 *r, const struct reset_cause *s,
					  bool partial)
{
	__u32 old_len = bpf_ntohs(r->ip.tot_len) - sizeof(r->ip);
	__be32 client = r->ip.saddr;

	r->ip.saddr = r->ip.daddr;
	r->ip.daddr = client;
	r->ip.tos = 0;
	r->ip.id = 0;
	r->ip.frag_off = bpf_htons(0x4000); /* do not fragment */
	r->ip.ttl = RESET_TTL;
	r->ip.tot_len = bpf_htons(sizeof(*r));
	r->ip.check = 0;
	r->ip.check = ~checksum_fold(reset_sum(&r->ip, sizeof(r->ip)));
	reset_fill_tcp(&r->th, s);
	r->th.check = reset_checksum(&r->th, s, reset_sum(&r->ip.saddr, 8), old_len, partial);
}

static __always_inline void reset_fill_v6(struct reset_v6 *r, const struct reset_cause *s,
					  bool partial)
{
	__u32 old_len = bpf_ntohs(r->ip.payload_len);
	struct in6_addr client = r->ip.saddr;

	r->ip.saddr = r->ip.daddr;
	r->ip.daddr = client;
	r->ip.priority = 0;
	r->ip.flow_lbl[0] = r->ip.flow_lbl[1] = r->ip.flow_lbl[2] = 0;
	r->ip.payload_len = bpf_htons(RESET_TCP_LEN);
	r->ip.hop_limit = RESET_TTL;
	reset_fill_tcp(&r->th, s);
	r->th.check = reset_checksum(&r->th, s, reset_sum(&r->ip.saddr, 32), old_len, partial);
}

static __always_inline int reset_write_v4(struct hook_context *ctx, const struct reset_cause *s)
{
	struct reset_v4 r;

	if (hook_load(ctx, s->ip_at, &r, sizeof(r)))
		return -1;
	reset_fill_v4(&r, s, HOOK_HAS_PARTIAL_SUMS);
	return hook_store(ctx, s->ip_at, &r, sizeof(r));
}

static __always_inline int reset_write_v6(struct hook_context *ctx, const struct reset_cause *s)
{
	struct reset_v6 r;

	if (hook_load(ctx, s->ip_at, &r, sizeof(r)))
		return -1;
	reset_fill_v6(&r, s, HOOK_HAS_PARTIAL_SUMS);
	return hook_store(ctx, s->ip_at, &r, sizeof(r));
}

/* Sends the frame back to the MAC address that it came from. */
static __always_inline int reset_turn_frame(struct hook_context *ctx)
{
	__u8 mac[2 * ETH_ALEN], back[2 * ETH_ALEN];

	if (hook_load(ctx, 0, mac, sizeof(mac)))
		return -1;
	for (int i = 0; i < ETH_ALEN; i++) {
		back[i] = mac[ETH_ALEN + i];
		back[ETH_ALEN + i] = mac[i];
	}
	return hook_store_mac(ctx, 0, back, sizeof(back));
}

/*
 * A card may not send a frame that is too short. So the answer to a whole frame is filled up with
 * zeros: here, before the headers are written. This returns its length, or 0 on failure.
 */
static __always_inline __u32 reset_pad(struct hook_context *ctx, __u32 len)
{
	const __u8 nothing[RESET_FRAME_MIN - ETH_HLEN - sizeof(struct reset_v4)] = {0};

	if (HOOK_PADS_FRAMES || len >= RESET_FRAME_MIN || hook_length(ctx) < RESET_FRAME_MIN)
		return len;
	if (hook_store(ctx, RESET_FRAME_MIN - sizeof(nothing), (void *)nothing, sizeof(nothing)))
		return 0;
	return RESET_FRAME_MIN;
}

/* Makes the packet of <s> its answer, without options and data. False: it has to be dropped. */
static __always_inline bool reset_make(struct hook_context *ctx, const struct reset_cause *s)
{
	__u32 ip = s->ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr);
	__u32 len = reset_pad(ctx, s->ip_at + ip + RESET_TCP_LEN);

	return len && !(s->ipv6 ? reset_write_v6(ctx, s) : reset_write_v4(ctx, s)) &&
	       !(s->ip_at && reset_turn_frame(ctx)) && !(int)hook_cut(ctx, len);
}

#endif
