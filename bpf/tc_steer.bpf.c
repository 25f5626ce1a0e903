// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * tc_steer: takes the packets for sockets with a client's address to the local stack.
 * include/lb/steer.h says why and how.
 *
 * The programs must never
 *  - change or stop a packet of a connection that no such socket has or had, such as a client's own
 *    connection through this host,
 *  - let a packet for such a socket go on to the client.
 */
#include <linux/if_packet.h>

#include "lib/reset.h"
#include "steer/deliver.h"
#include "steer/read.h"
#include "steer/socket.h"
#include "steer/udp.h"

/* The connections that such sockets have or had. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, LB_STEER_KNOWN_MAX);
	__type(key, struct lb_steer_key);
	__type(value, __u64); /* CLOCK_MONOTONIC_COARSE of our SYN, or a later time */
} lb_steer_known SEC(".maps");

/* The range of local ports, and when the programs last had work. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_steer_state);
} lb_steer_state SEC(".maps");

static __always_inline bool steer_is_our_port(const struct lb_steer_state *state, __be16 port)
{
	return bpf_ntohs(port) >= state->port_min && bpf_ntohs(port) <= state->port_max;
}

static __always_inline void steer_remember(const struct lb_steer_key *key)
{
	const __u64 now = bpf_ktime_get_coarse_ns();

	bpf_map_update_elem(&lb_steer_known, key, &now, BPF_ANY);
}

/* The key of the answers to <p>. */
static __always_inline void steer_key_of_answers(const struct steer_packet *p,
						 struct lb_steer_key *ret)
{
	__builtin_memcpy(ret->backend, p->key.client, sizeof(ret->backend));
	__builtin_memcpy(ret->client, p->key.backend, sizeof(ret->client));
	ret->backend_port = p->th.dest;
	ret->port = p->th.source;
}

/*
 * A SYN from one of our ports says whose connection this is from now on. One that arrives is from a
 * client that connects to the backend itself.
 */
static __always_inline void steer_note_syn(struct __sk_buff *skb, const struct steer_packet *syn)
{
	struct lb_steer_key key;

	steer_key_of_answers(syn, &key);
	if (skb->ingress_ifindex)
		bpf_map_delete_elem(&lb_steer_known, &key);
	else if (steer_find_socket(skb, syn->ipv6, &key) == STEER_TRANSPARENT_SOCKET)
		steer_remember(&key);
}

/*
 * Remembers a flow without sockets when <reset> ends it. That comes from tc_graft or tc_nat, or
 * from a socket that the daemon has made for this one packet.
 */
static __always_inline void steer_note_reset(struct __sk_buff *skb,
					     const struct steer_packet *reset)
{
	struct bpf_sock *sk = skb->sk;
	struct lb_steer_key key;

	if (skb->tc_index == LB_STEER_ENDING)
		skb->tc_index = 0;
	else if (skb->ingress_ifindex || !sk || !steer_is_transparent(sk))
		return;
	steer_key_of_answers(reset, &key);
	steer_remember(&key);
}

static __always_inline enum steer_verdict steer_judge_udp(struct __sk_buff *skb, __u32 at,
							  const struct lb_steer_state *state)
{
	if (!state->udp_port_max)
		return STEER_NOT_OURS;
	if (!skb->ingress_ifindex && !steer_udp_question(skb, at))
		return STEER_DROP;
	return steer_udp(skb, at, state->udp_port_min, state->udp_port_max);
}

static __always_inline enum steer_verdict steer_judge(struct __sk_buff *skb, __u32 at,
						      struct steer_packet *p)
{
	const __u32 zero = 0;
	struct lb_steer_state *state = bpf_map_lookup_elem(&lb_steer_state, &zero);
	enum steer_socket socket;
	const __u64 *known_ns;
	__u64 now;

	if (!state)
		return STEER_NOT_OURS;
	if (!steer_read(skb, at, p))
		return steer_judge_udp(skb, at, state);
	if (p->th.syn && !p->th.ack) {
		if (steer_is_our_port(state, p->th.source))
			steer_note_syn(skb, p);
		return STEER_NOT_OURS;
	}
	if (p->th.rst && steer_is_our_port(state, p->th.source))
		steer_note_reset(skb, p);
	if (!steer_is_our_port(state, p->key.port))
		return STEER_NOT_OURS;
	socket = steer_find_socket(skb, p->ipv6, &p->key);
	if (socket == STEER_PLAIN_SOCKET)
		return STEER_NOT_OURS;
	known_ns = bpf_map_lookup_elem(&lb_steer_known, &p->key);
	now = bpf_ktime_get_coarse_ns();
	if (!known_ns) {
		if (socket == STEER_NO_SOCKET)
			return STEER_NOT_OURS;
		steer_remember(&p->key);
	} else if (socket == STEER_NO_SOCKET && p->th.syn && !p->icmp &&
		   now > *known_ns + LB_STEER_SYN_ACK_NS) {
		/* The client itself connects, and its SYN has taken another route. */
		bpf_map_delete_elem(&lb_steer_known, &p->key);
		return STEER_NOT_OURS;
	}
	/* All CPUs read this cache line, so it is written only once in a tick. */
	if (state->used_ns != now)
		state->used_ns = now;
	return socket == STEER_NO_SOCKET ? STEER_TOO_LATE : STEER_TO_SOCKET;
}

/*
 * Turns the packet into the reset that answers it. The stack would send none from an address that
 * it does not have. False: the packet has to be dropped.
 */
static __always_inline bool steer_make_reset(struct __sk_buff *skb, __u32 at,
					     const struct steer_packet *p)
{
	const struct reset_cause cause = {
		.ip_at = (__u8)at,
		.ipv6 = p->ipv6,
		.sport = p->th.source,
		.dport = p->th.dest,
		.acknowledges = true,
		.ack = p->th.ack_seq,
		.check = p->th.check,
	};

	return !p->icmp && p->plain && p->th.ack && !p->th.rst && reset_make(skb, &cause);
}

static __always_inline int steer_arriving(struct __sk_buff *skb, __u32 at)
{
	struct steer_packet p = {};
	enum steer_verdict verdict;

	/* The VLAN's own interface handles a tagged frame; the program is attached there too. */
	if (skb->pkt_type != PACKET_HOST || (skb->vlan_present && (skb->vlan_tci & 0xfff)))
		return TC_ACT_UNSPEC;
	verdict = steer_judge(skb, at, &p);
	if (verdict == STEER_NOT_OURS)
		return TC_ACT_UNSPEC;
	if (verdict == STEER_DROP)
		return TC_ACT_SHOT;
	if (verdict == STEER_TO_SOCKET)
		return at || steer_add_frame(skb) ? steer_deliver(skb) : TC_ACT_SHOT;
	return steer_make_reset(skb, at, &p) ? (int)bpf_redirect(skb->ifindex, 0) : TC_ACT_SHOT;
}

static __always_inline int steer_leaving(struct __sk_buff *skb, __u32 at)
{
	struct steer_packet p = {};
	enum steer_verdict verdict;

	/* A packet that this host forwards was judged when it arrived. */
	if (skb->ingress_ifindex && skb->tc_index != LB_STEER_ENDING)
		return TC_ACT_UNSPEC;
	verdict = steer_judge(skb, at, &p);
	if (verdict == STEER_NOT_OURS)
		return TC_ACT_UNSPEC;
	if (verdict == STEER_DROP || (verdict == STEER_TOO_LATE && !steer_make_reset(skb, at, &p)))
		return TC_ACT_SHOT;
	return at || steer_add_frame(skb) ? steer_turn_back(skb) : TC_ACT_SHOT;
}

/* For interfaces with Ethernet framing. */
SEC("tc")
int tc_steer_in(struct __sk_buff *skb)
{
	return steer_arriving(skb, ETH_HLEN);
}

SEC("tc")
int tc_steer_out(struct __sk_buff *skb)
{
	return steer_leaving(skb, ETH_HLEN);
}

/* For tunnels, whose packets begin with the IP header. */
SEC("tc")
int tc_steer_ip_in(struct __sk_buff *skb)
{
	return steer_arriving(skb, 0);
}

SEC("tc")
int tc_steer_ip_out(struct __sk_buff *skb)
{
	return steer_leaving(skb, 0);
}

/* For lo, where the other programs send their packets. */
SEC("tc")
int tc_steer_lo_in(struct __sk_buff *skb)
{
	if (skb->tc_index != LB_STEER_TURNED)
		return TC_ACT_UNSPEC;
	/* The frame was addressed to another host, and the stack would drop it for that. */
	return bpf_skb_change_type(skb, PACKET_HOST) ? TC_ACT_SHOT : steer_deliver(skb);
}

SEC("tc")
int tc_steer_lo_out(struct __sk_buff *skb)
{
	return skb->tc_index == LB_STEER_DELIVERED ? steer_restore(skb) : TC_ACT_UNSPEC;
}

char _license[] SEC("license") = "Dual MIT/GPL";
