/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Frames in which several TCP segments were joined for a socket, and which cannot leave again:
 *
 *  - LRO without gso_size (hv_netvsc). The frame is too large for the way out.
 *  - LRO with gso_size (vmxnet3, ixgbe). Unlike GRO, it does not prepare the checksum for
 *    segmentation (tcp_gro_complete).
 *  - rx-gro-list. Each segment keeps its header, where Linux corrects only addresses and ports
 *    (__tcpv4_gso_segment_list_csum).
 *
 * The daemon keeps new flows of such interfaces on sockets (userspace/host/offloads.h). For flows
 * that have none, the program cuts the frame into ordinary segments, which arrive at the interface
 * once more. That is slow: no helper sets gso_size, and each segment gets a buffer of the frame's
 * size.
 */
#ifndef LB_BPF_GRAFT_JOINED_H
#define LB_BPF_GRAFT_JOINED_H

#include <lb/joined.h>

#include "graft/device.h"
#include "graft/fragments.h"

/* The frame does not tell which path MTU its sender has learned, so pieces are small. */
#define PIECE_BYTES IPV6_MTU_MIN
#define SUM_BYTES   256u /* bpf_csum_diff() of Linux 6.12 takes up to 512 */

struct graft_piece {
	__u64 payload[PIECE_BYTES / 8]; /* filled up with zeros */
	__u32 len, sum;
};

/* The payload of the frames that are being cut. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_JOINED_CUTS_MAX *LB_JOINED_PIECES_MAX);
	__type(key, __u32); /* buffer * LB_JOINED_PIECES_MAX + piece */
	__type(value, struct graft_piece);
} lb_graft_pieces SEC(".maps");

struct graft_cut {
	__u32 busy; /* atomic */
	__u32 pad[15];
};

/* Which buffers of lb_graft_pieces are in use, each in a cache line of its own. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_JOINED_CUTS_MAX);
	__type(key, __u32);
	__type(value, struct graft_cut);
} lb_graft_cuts SEC(".maps");

/* The interfaces that join segments. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_joined);
} lb_graft_joined SEC(".maps");

/* --- checksums -------------------------------------------------------------------------------- */

/* The sum of the pseudo header of <p>, if it had <payload> bytes. */
static __always_inline __u16 joined_pseudo_sum(struct packet *p, __u32 payload)
{
	__u64 sum = (__u64)bpf_htonl(p->tcp_len + payload) + bpf_htonl(IPPROTO_TCP);

	if (!p->ipv6)
		return checksum_fold(sum + p->f.ip4.saddr + p->f.ip4.daddr);
	return checksum_fold(sum + (__u32)bpf_csum_diff(NULL, 0, (__be32 *)&p->f.ip6.saddr, 32, 0));
}

/* Adds the TCP header to <sum>. The unused part of p->f.opt is zero. */
static __always_inline __u16 joined_add_header(struct packet *p, __u32 sum)
{
	return checksum_fold((__u32)bpf_csum_diff(NULL, 0, (__be32 *)&p->f.th, TCP_HDR_MAX, sum));
}

/* CHECKSUM_UNNECESSARY. */
static __always_inline bool joined_is_verified(struct __sk_buff *skb)
{
	return bpf_csum_level(skb, BPF_CSUM_LEVEL_QUERY) >= 0;
}

/*
 * Whether a socket would accept the frame, whose payload has <sum>. The pieces get new checksums,
 * which must hide no damage. With CHECKSUM_PARTIAL the field has the sum of the pseudo header.
 */
static __always_inline bool joined_is_intact(struct __sk_buff *skb, struct packet *p, __u32 sum)
{
	__u16 pseudo = joined_pseudo_sum(p, p->payload);

	return skb->gso_size || joined_is_verified(skb) || p->f.th.check == pseudo ||
	       joined_add_header(p, sum + pseudo) == 0xffff;
}

/* --- cutting ---------------------------------------------------------------------------------- */

/*
 * Takes a free buffer, and returns its number or -1. Each CPU begins at another one. Not static:
 * the verifier checks it once.
 */
__noinline int joined_take_buffer(__u32 cpu)
{
	for (__u32 i = 0; i < LB_JOINED_CUTS_MAX; i++) {
		__u32 buffer = (cpu + i) % LB_JOINED_CUTS_MAX;
		struct graft_cut *cut = bpf_map_lookup_elem(&lb_graft_cuts, &buffer);

		if (cut && !__sync_val_compare_and_swap(&cut->busy, 0, 1))
			return (int)buffer;
	}
	return -1;
}

static __always_inline void joined_free_buffer(__u32 buffer)
{
	struct graft_cut *cut = bpf_map_lookup_elem(&lb_graft_cuts, &buffer);

	if (cut)
		__sync_lock_test_and_set(&cut->busy, 0);
}

/*
 * Copies a piece of the payload to the key <n>, where pieces have <size> bytes. Returns its sum, or
 * -1 when there is no such piece. Not static: the verifier checks it once.
 */
__noinline int joined_save(struct __sk_buff *skb, const struct packet *p, __u32 n, __u32 size)
{
	__u32 at = n % LB_JOINED_PIECES_MAX * size, sum = 0;
	struct graft_piece *piece = bpf_map_lookup_elem(&lb_graft_pieces, &n);
	__u64 last;

	if (!p || !piece || at >= p->payload)
		return -1;
	for (__u32 i = 0; i < PIECE_BYTES / 8; i++)
		((volatile __u64 *)piece->payload)[i] = 0;
	piece->len = 0;
	last = (p->payload - at < size ? p->payload - at : size) - 1;
	asm volatile("" : "+r"(last)); /* see graft_read_tcp() */
	if (last >= PIECE_BYTES || bpf_skb_load_bytes(skb, ETH_HLEN + p->ip_len + p->tcp_len + at,
						      piece->payload, last + 1))
		return -1;
	for (__u32 i = 0; i < PIECE_BYTES; i += SUM_BYTES)
		sum = bpf_csum_diff(NULL, 0, (__be32 *)&piece->payload[i / 8], SUM_BYTES, sum);
	piece->len = last + 1;
	piece->sum = checksum_fold(sum);
	return (int)piece->sum;
}

/*
 * Writes the headers in <p> for <len> bytes of payload with <sum>. The two steps suit
 * CHECKSUM_PARTIAL too. 0 or -errno.
 */
static __always_inline long joined_write_headers(struct __sk_buff *skb, struct packet *p, __u32 len,
						 __u32 sum)
{
	__u32 check = ETH_HLEN + p->ip_len + __builtin_offsetof(struct tcphdr, check);
	struct iphdr *ip = &p->f.ip4;
	long err;

	p->f.th.check = 0xffff;
	if (p->ipv6) {
		p->f.ip6.nexthdr = IPPROTO_TCP;
		p->f.ip6.payload_len = bpf_htons(p->tcp_len + len);
		err = bpf_skb_store_bytes(skb, ETH_HLEN, &p->f.ip6,
					  sizeof(p->f.ip6) + graft_tcp_len(p), 0);
	} else {
		ip->tot_len = bpf_htons(IP_HDR_MIN + p->tcp_len + len);
		ip->check = 0;
		ip->check = checksum_of(ip, sizeof(*ip), 0);
		err = bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip) + graft_tcp_len(p), 0);
	}
	if (!err)
		err = bpf_l4_csum_replace(skb, check, 0, joined_pseudo_sum(p, len),
					  BPF_F_PSEUDO_HDR);
	return err ?: bpf_l4_csum_replace(skb, check, 0, joined_add_header(p, sum), 0);
}

/* Makes <p> describe what follows its first <len> bytes. */
static __always_inline void joined_advance(struct packet *p, __u32 len)
{
	struct tcphdr *th = &p->f.th;
	__u32 urgent = bpf_ntohs(th->urg_ptr);

	p->payload -= len;
	th->seq = bpf_htonl(bpf_ntohl(th->seq) + len);
	th->cwr = 0;
	th->urg &= urgent > len;
	th->urg_ptr = th->urg ? bpf_htons(urgent - len) : 0;
	if (!p->ipv6)
		p->f.ip4.id = bpf_htons(bpf_ntohs(p->f.ip4.id) + 1);
}

/*
 * Turns the frame into the piece at <n>, and lets a clone of it arrive. False: it has failed, or
 * none is left. Not static: the verifier checks it once.
 */
__noinline int joined_emit(struct __sk_buff *skb, struct packet *p, __u32 n)
{
	const struct graft_piece *piece = bpf_map_lookup_elem(&lb_graft_pieces, &n);
	__be32 flags;
	__u64 last;
	__u32 at;

	if (!p || !piece || !p->payload)
		return false;
	at = ETH_HLEN + p->ip_len + p->tcp_len;
	flags = tcp_flag_word(&p->f.th);
	if (piece->len < p->payload)
		p->f.th.fin = p->f.th.psh = 0;
	/* The first call also drops gso_size and CHECKSUM_COMPLETE. */
	if (bpf_skb_change_tail(skb, at + piece->len, 0) ||
	    joined_write_headers(skb, p, piece->len, piece->sum))
		return false;
	last = piece->len - 1;
	asm volatile("" : "+r"(last));
	if (last >= PIECE_BYTES || bpf_skb_store_bytes(skb, at, piece->payload, last + 1, 0) ||
	    graft_clone_again(skb))
		return false;
	tcp_flag_word(&p->f.th) = flags;
	joined_advance(p, piece->len);
	return true;
}

/*
 * Lets the payload arrive once more, in packets of up to <mtu> bytes, by way of <buffer>. False:
 * some of it is lost. Not static: the verifier checks it once.
 */
__noinline int joined_cut(struct __sk_buff *skb, struct packet *p, __u32 mtu, __u32 buffer)
{
	__u32 first = buffer * LB_JOINED_PIECES_MAX, size, sum = 0;

	if (!p || mtu <= p->ip_len + p->tcp_len)
		return false;
	/* The sums of pieces add up only if their size is even. */
	size = ((mtu < PIECE_BYTES ? mtu : PIECE_BYTES) - p->ip_len - p->tcp_len) & ~1u;
	for (__u32 n = 0; n < LB_JOINED_PIECES_MAX; n++) {
		int one = joined_save(skb, p, first + n, size);

		if (one < 0)
			break;
		sum += one;
	}
	if (!joined_is_intact(skb, p, sum))
		return false;
	if (p->ipv6)
		p->ip_len = sizeof(p->f.ip6); /* see graft_is_jumbo() */
	for (__u32 n = 0; n < LB_JOINED_PIECES_MAX; n++)
		if (!joined_emit(skb, p, first + n))
			break;
	return !p->payload;
}

/* --- which frames ----------------------------------------------------------------------------- */

/* Whether a segment is larger than any on the wire. GRO may join frames that LRO has joined. */
static __always_inline bool joined_is_oversized(struct __sk_buff *skb, const struct packet *p)
{
	__u32 len = skb->gso_size && skb->gso_size < p->payload ? skb->gso_size : p->payload;
	__u32 mtu = 0;

	len += (p->ipv6 ? sizeof(p->f.ip6) : IP_HDR_MIN) + p->tcp_len;
	/* The call only tells the MTU: it accepts every frame that has gso_size. An interface with
	 * a small MTU may still receive full frames. */
	return len > ETH_FRAME_LEN && bpf_check_mtu(skb, 0, &mtu, 0, 0) >= 0 && len > mtu;
}

/* Whether a frame with gso_size has the checksum of a received one. */
static __always_inline bool joined_is_unprepared(struct __sk_buff *skb)
{
	/* bpf_csum_update() fails without CHECKSUM_COMPLETE. */
	return skb->gso_size && (joined_is_verified(skb) || bpf_csum_update(skb, 0) >= 0);
}

/* Whether the interface has joined the frame, and the kernel cannot cut it. Tells the daemon so. */
static __always_inline bool joined_notice(struct __sk_buff *skb, const struct packet *p, __u32 mtu)
{
	__u32 zero = 0, ifindex = skb->ifindex, slot = ifindex % LB_JOINED_SLOTS;
	struct lb_joined *shared = bpf_map_lookup_elem(&lb_graft_joined, &zero);
	bool exceeds = !skb->gso_size || p->ip_len + p->tcp_len + skb->gso_size > mtu;

	if (!shared)
		return false;
	if ((exceeds && joined_is_oversized(skb, p)) ||
	    (shared->trusted[slot] != ifindex && joined_is_unprepared(skb))) {
		shared->seen[slot] = ifindex;
		return true;
	}
	return false;
}

/* Whether graft_fit_frame() has to see a frame of <leg>. */
static __always_inline bool graft_is_large(const struct __sk_buff *skb,
					   const struct lb_graft_leg *leg)
{
	return skb->len > ETH_HLEN + ((__u32)leg->mtu ?: ETH_DATA_LEN) || skb->gso_size;
}

/*
 * Checks a large frame with payload. True: it can be forwarded. False: it is used up. Not
 * static: the verifier checks it once.
 */
__noinline int graft_fit_frame(struct __sk_buff *skb, struct packet *p,
			       const struct lb_graft_leg *leg)
{
	__u32 mtu = leg ? leg->mtu : 0;
	int buffer;

	if (!p || p->f.th.syn || p->f.th.rst)
		return true;
	if (!joined_notice(skb, p, mtu)) {
		__u32 len = p->ip_len + p->tcp_len + p->payload;

		if (skb->gso_size || !mtu || mtu == LB_GRAFT_MTU_MAX)
			return true;
		/* Only bytes behind the packet are too many, such as those of rx-fcs. */
		if (len <= mtu)
			return !bpf_skb_change_tail(skb, ETH_HLEN + len, 0);
	}
	buffer = joined_take_buffer(bpf_get_smp_processor_id());
	if (buffer < 0 || !joined_cut(skb, p, mtu ?: IPV4_MTU_MIN, buffer))
		graft_count(LB_GRAFT_COUNT_FAILED);
	if (buffer >= 0)
		joined_free_buffer(buffer);
	return false;
}

#endif
