/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * What needs our own socket while a flow is taken over: the check of a packet's numbers in stage
 * LB_GRAFT_PASS, and the socket's copy of a packet in stage LB_GRAFT_SPLIT.
 */
#ifndef LB_BPF_GRAFT_SPLIT_H
#define LB_BPF_GRAFT_SPLIT_H

#include <linux/pkt_cls.h>

#include "graft/maps.h"
#include "graft/packet.h"
#include "lib/kernel.h"

/*
 * A wrong sequence number lies in a range of this size once in 65536 flows. Before LB_GRAFT_SPLIT
 * the daemon shrinks the windows, so that less data than this is in flight
 * (forward/graft/window.c).
 */
#define PROOF_MAX (64 * 1024)

/*
 * Lets a clone of the packet arrive at this interface once more. On lo it is sent out for that: if
 * it were put back at ingress, it would lose its route.
 */
static __always_inline long graft_clone_back(struct __sk_buff *skb)
{
	return bpf_clone_redirect(skb, skb->ifindex,
				  skb->ifindex == LB_LOOPBACK ? 0 : BPF_F_INGRESS);
}

/*
 * Sends a clone of the packet through this interface again. Its source MAC address marks it as
 * meant for our own stack. If it is TCP, graft_copy_to_socket() makes it harmless there.
 */
static __always_inline void graft_clone_marked(struct __sk_buff *skb)
{
	struct lb_graft_meta *meta = graft_meta_of();

	if (meta && !bpf_skb_store_bytes(skb, ETH_ALEN, meta->mark, ETH_ALEN, 0))
		graft_clone_back(skb);
}

static __always_inline bool graft_is_marked(struct __sk_buff *skb)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	const struct lb_graft_meta *meta = graft_meta_of();
	const struct ethhdr *eth = data;

	if (!meta || (void *)(eth + 1) > end)
		return false;
	return *(__u32 *)eth->h_source == *(__u32 *)meta->mark &&
	       *(__u16 *)(eth->h_source + 4) == *(__u16 *)(meta->mark + 4);
}

/* The sequence numbers of our socket of this leg. */
struct position {
	__u32 rcv_nxt, snd_nxt;
	__u32 rcv_wnd, snd_una, write_seq;
};

/* Finds our socket that the packet is for, half closed or not. False when it is closed. */
static __always_inline bool graft_find_socket(struct __sk_buff *skb, const struct packet *p,
					      struct position *ret)
{
	struct bpf_sock_tuple t = {};
	struct tcp_sock *tp = NULL;
	struct bpf_sock *sk;
	__u32 size;
	bool found = false;

	if (p->ipv6) {
		__builtin_memcpy(t.ipv6.saddr, &p->f.ip6.saddr, 16);
		__builtin_memcpy(t.ipv6.daddr, &p->f.ip6.daddr, 16);
		t.ipv6.sport = p->f.th.source;
		t.ipv6.dport = p->f.th.dest;
		size = sizeof(t.ipv6);
		sk = bpf_skc_lookup_tcp(skb, &t, size, BPF_F_CURRENT_NETNS, 0);
	} else {
		t.ipv4.saddr = p->f.ip4.saddr;
		t.ipv4.daddr = p->f.ip4.daddr;
		t.ipv4.sport = p->f.th.source;
		t.ipv4.dport = p->f.th.dest;
		size = sizeof(t.ipv4);
		sk = bpf_skc_lookup_tcp(skb, &t, size, BPF_F_CURRENT_NETNS, 0);
	}
	if (!sk)
		return false;
	tp = bpf_skc_to_tcp_sock(sk);
	if (tp) {
		__u8 state = ((const struct sock *)tp)->__sk_common.skc_state;

		*ret = (struct position){tp->rcv_nxt, tp->snd_nxt, tp->rcv_wnd, tp->snd_una,
					 tp->write_seq};
		found = state != LB_TCP_LISTEN;
	}
	bpf_sk_release(sk);
	return found;
}

/*
 * Turns the packet into one without payload that only tells our socket what its peer acknowledges.
 * The sequence number is the one our socket expects, or the socket would ignore the rest. The
 * acknowledgement covers at most what our socket has sent. The other peer may have retransmitted
 * bytes that our socket has yet to send, and a socket ignores an acknowledgement of unsent bytes
 * (tcp_ack).
 */
static __always_inline int graft_copy_to_socket(struct __sk_buff *skb, struct packet *p)
{
	__u32 len = graft_tcp_len(p), ip_len = p->ipv6 ? sizeof(struct ipv6hdr) : IP_HDR_MIN;
	struct position at;
	struct tcphdr *th = &p->f.th;
	__u32 ack = bpf_ntohl(th->ack_seq);
	__u64 sum;
	int r;

	if (!th->ack || !graft_find_socket(skb, p, &at))
		return TC_ACT_SHOT;
	if ((__s32)(ack - at.snd_nxt) > 0)
		ack = at.snd_nxt;
	th->ack_seq = bpf_htonl(ack);
	th->seq = bpf_htonl(at.rcv_nxt);
	th->fin = th->psh = th->urg = 0;
	th->urg_ptr = 0;
	th->check = 0;
	if (bpf_skb_change_tail(skb, ETH_HLEN + ip_len + len, 0))
		return TC_ACT_SHOT;
	sum = (__u32)bpf_csum_diff(NULL, 0, (__be32 *)th, graft_tcp_len(p), 0);
	sum += bpf_htonl(len) + bpf_htonl(IPPROTO_TCP);
	if (p->ipv6) {
		struct ipv6hdr *ip = &p->f.ip6;

		sum += (__u32)bpf_csum_diff(NULL, 0, (__be32 *)&ip->saddr, 32, 0);
		th->check = ~checksum_fold(sum);
		ip->nexthdr = IPPROTO_TCP;
		ip->payload_len = bpf_htons((__u16)len);
		r = bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip) + graft_tcp_len(p),
					BPF_F_RECOMPUTE_CSUM);
	} else {
		struct iphdr *ip = &p->f.ip4;

		sum += (__u32)bpf_csum_diff(NULL, 0, (__be32 *)&ip->saddr, 8, 0);
		th->check = ~checksum_fold(sum);
		ip->tot_len = bpf_htons((__u16)(IP_HDR_MIN + len));
		ip->check = 0;
		ip->check =
			~checksum_fold((__u32)bpf_csum_diff(NULL, 0, (__be32 *)ip, sizeof(*ip), 0));
		r = bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip) + graft_tcp_len(p),
					BPF_F_RECOMPUTE_CSUM);
	}
	if (r)
		return TC_ACT_SHOT;
	graft_count(LB_GRAFT_COUNT_COPIED);
	return TC_ACT_UNSPEC;
}

/* Whether <v> is at most <length> after <from>. */
static __always_inline bool graft_is_within(__u32 v, __u32 from, __u32 length)
{
	return v - from <= length;
}

/*
 * In stage LB_GRAFT_PASS, checks whether the packet is one that our socket expects. The right
 * addresses are not enough. The packet may belong to another connection that masquerading gave our
 * port, or netfilter may shift its numbers on the way up (SYNPROXY, nf_ct_seq_adjust). Neither may
 * be forwarded with the distances of our connection.
 *
 * A stream has megabytes in flight, and a wrong number fits among them once in a thousand flows. So
 * a fitting number proves something only while little is in flight, as it is when LB_GRAFT_SPLIT
 * begins.
 */
static __always_inline void graft_check_numbers(struct __sk_buff *skb, const struct packet *p,
						struct lb_graft_leg *leg)
{
	__u32 seq = bpf_ntohl(p->f.th.seq), ack = bpf_ntohl(p->f.th.ack_seq), unacked;
	struct position at;

	if (!p->f.th.ack || p->f.th.syn || p->f.th.rst || !graft_find_socket(skb, p, &at))
		return;
	/* The range goes up to write_seq, because an answer may arrive before the sender has moved
	 * snd_nxt (tcp_event_new_data_sent). */
	unacked = at.write_seq - at.snd_una;
	if (!graft_is_within(ack, at.snd_una, unacked) ||
	    !graft_is_within(seq, at.rcv_nxt, at.rcv_wnd)) {
		graft_set_flag(leg, LB_GRAFT_ALTERED);
		return;
	}
	graft_set_flag(leg, LB_GRAFT_SEEN);
	if (unacked <= PROOF_MAX && graft_is_within(seq, at.rcv_nxt, PROOF_MAX))
		graft_set_flag(leg, LB_GRAFT_PROVEN);
}

#endif
