/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Whether the kernel would find a socket for a packet. It runs sk_lookup programs before it looks
 * for listeners, and gives them no helper to ask. A list from the daemon would come too late for a
 * resolver, whose socket lives for a millisecond. So this file reads the kernel's hash tables,
 * under the same RCU lock as the kernel. The daemon tests it with each range's own listener.
 */
#ifndef LB_BPF_RANGES_OWNER_H
#define LB_BPF_RANGES_OWNER_H

#include <linux/bpf.h>
#include <linux/in.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>

#include <lb/address.h>

#include "lib/kernel.h"

#define OWNER_AF_INET6  10
#define OWNER_CHAIN_MAX 65536

struct owner_packet {
	lb_mapped_ip own;
	__u16 port; /* in this host's byte order */
	lb_port peer_port;
	__u8 protocol;
	bool ipv6;
};

struct owner_search {
	struct owner_packet p;
	const struct net *net;
	unsigned long node;
	const void *found;
};

static __always_inline bool owner_is_same(const lb_mapped_ip a, const lb_mapped_ip b)
{
	return !((a[0] ^ b[0]) | (a[1] ^ b[1]) | (a[2] ^ b[2]) | (a[3] ^ b[3]));
}

/* --- Jenkins's lookup3, by which the kernel finds TCP listeners ------------------------------- */

#define OWNER_HASH_START 0xdeadbeefu

static __always_inline __u32 owner_rotate(__u32 word, __u32 bits)
{
	return word << bits | word >> (32 - bits);
}

static __always_inline __u32 owner_hash_end(__u32 h[3])
{
	const __u8 bits[] = {14, 11, 25, 16, 4, 14, 24};

#pragma unroll
	for (int i = 0; i < 7; i++) {
		__u32 before = h[(i + 1) % 3];

		h[(i + 2) % 3] = (h[(i + 2) % 3] ^ before) - owner_rotate(before, bits[i]);
	}
	return h[2];
}

/* As ipv4_portaddr_hash() without the port. 0 stands for all addresses, of IPv6 too. */
static __always_inline __u32 owner_hash_v4(__u32 addr, __u32 mix)
{
	__u32 start = OWNER_HASH_START + sizeof(addr) + mix, h[3] = {start + addr, start, start};

	return owner_hash_end(h);
}

/* As ipv6_portaddr_hash() without the port. */
static __always_inline __u32 owner_hash_v6(const lb_ipv6 addr, __u32 mix)
{
	__u32 start = OWNER_HASH_START + sizeof(lb_ipv6) + mix;
	__u32 h[3] = {start + addr[0], start + addr[1], start + addr[2]};
	const __u8 bits[] = {4, 6, 8, 16, 19, 4};

#pragma unroll
	for (int i = 0; i < 6; i++) {
		__u32 before = h[(i + 2) % 3];

		h[i % 3] = (h[i % 3] - before) ^ owner_rotate(before, bits[i]);
		h[(i + 2) % 3] += h[(i + 1) % 3];
	}
	h[0] += addr[3];
	return owner_hash_end(h);
}

/* --- the search ------------------------------------------------------------------------------- */

static __always_inline bool owner_has_address(const struct sock_common *sk,
					      const struct owner_packet *p)
{
	lb_ipv6 addr = {};

	if (!p->ipv6) {
		lb_ipv4 bound = BPF_CORE_READ(sk, skc_rcv_saddr);

		return (!bound || bound == p->own[3]) &&
		       !BPF_CORE_READ_BITFIELD_PROBED(sk, skc_ipv6only);
	}
	if (!bpf_core_field_exists(sk->skc_v6_rcv_saddr) ||
	    BPF_CORE_READ(sk, skc_family) != OWNER_AF_INET6)
		return false;
	bpf_core_read(addr, sizeof(addr), &sk->skc_v6_rcv_saddr);
	return !(addr[0] | addr[1] | addr[2] | addr[3]) || owner_is_same(addr, p->own);
}

/*
 * In doubt the socket counts, as one that is bound to a device does. One that has shut down reading
 * wants no packet: the daemon answers UDP clients from such sockets.
 */
static __always_inline bool owner_takes(const struct sock_common *sk, const struct owner_search *s)
{
	const struct sock *full = (const void *)sk;
	lb_port peer_port;

	if (BPF_CORE_READ(sk, skc_num) != s->p.port || BPF_CORE_READ(sk, skc_net.net) != s->net)
		return false;
	peer_port = BPF_CORE_READ(sk, skc_dport);
	if (s->p.protocol == IPPROTO_UDP && ((peer_port && peer_port != s->p.peer_port) ||
					     BPF_CORE_READ(full, sk_shutdown) & LB_RCV_SHUTDOWN))
		return false;
	return owner_has_address(sk, &s->p);
}

/* A head and a node both begin with the next node. A chain ends with 0 or with an odd number. */
static long owner_step(__u32 n, void *search)
{
	struct owner_search *s = search;
	unsigned long node = 0;
	const void *sk;

	bpf_probe_read_kernel(&node, sizeof(node), (void *)s->node);
	if (!node || node & 1)
		return 1;
	s->node = node;
	sk = (void *)node - bpf_core_field_offset(struct sock_common, skc_node);
	if (!owner_takes(sk, s))
		return 0;
	s->found = sk;
	return 1;
}

static __always_inline const void *owner_find_in(struct owner_search *s, const void *head)
{
	s->node = (unsigned long)head;
	bpf_loop(OWNER_CHAIN_MAX, owner_step, s, 0);
	return s->found;
}

static __always_inline const void *owner_find_tcp(struct owner_search *s, __u32 hash)
{
	const struct net *net = s->net;
	const struct inet_hashinfo *table = BPF_CORE_READ(net, ipv4.tcp_death_row.hashinfo);
	__u64 at = (hash ^ s->p.port) & BPF_CORE_READ(table, lhash2_mask);
	const struct inet_listen_hashbucket *bucket =
		(void *)((char *)BPF_CORE_READ(table, lhash2) +
			 at * bpf_core_type_size(struct inet_listen_hashbucket));

	return owner_find_in(s, &bucket->nulls_head);
}

static __always_inline const void *owner_find_udp(struct owner_search *s,
						  const struct sock_common *ours, __u32 mix)
{
	const struct net *net = s->net;
	/* Before Linux 6.2, all namespaces have one table. */
	const struct udp_table *table = bpf_core_field_exists(net->ipv4.udp_table)
						? BPF_CORE_READ(net, ipv4.udp_table)
						: BPF_CORE_READ(ours, skc_prot, h.udp_table);
	__u64 at = (s->p.port + mix) & BPF_CORE_READ(table, mask);
	const struct udp_hslot *slot = (void *)((char *)BPF_CORE_READ(table, hash) +
						at * bpf_core_type_size(struct udp_hslot));

	return owner_find_in(s, &slot->head);
}

/* Returns the socket or NULL. <ours> is any socket of the packet's protocol and namespace. */
static __always_inline const struct sock *owner_find(const struct owner_packet *p,
						     struct bpf_sock *ours)
{
	struct owner_search s = {.p = *p};
	const struct sock_common *sk = NULL;
	const struct net *net;
	__u32 mix;

	/* The verifier allows no arithmetic with <ours> itself. */
	bpf_probe_read_kernel(&sk, sizeof(void *), &ours);
	s.net = net = BPF_CORE_READ(sk, skc_net.net);
	mix = BPF_CORE_READ(net, hash_mix);
	if (p->protocol == IPPROTO_UDP)
		return owner_find_udp(&s, sk, mix);
	return owner_find_tcp(&s, owner_hash_v4(0, mix))
		       ?: owner_find_tcp(&s, p->ipv6 ? owner_hash_v6(p->own, mix)
						     : owner_hash_v4(p->own[3], mix));
}

#endif
