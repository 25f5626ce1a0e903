/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The host's own stack admits each flow that begins in the kernel, in the three steps of
 * nat/tcp_ticket.h: a datagram gets a ticket and goes up, the listener's socket filter stamps the
 * ticket and drops the datagram, and a copy from the backlog takes the ticket. Without a stamp the
 * copy is dropped, and the datagram is the listener's or was refused.
 *
 * The witness runs in udp_queue_rcv_one_skb(): behind routing, netfilter and the checks of IPsec
 * policy and checksum. Linux counts each datagram that it drops in UdpInErrors.
 */
#ifndef LB_BPF_UDP_TICKET_H
#define LB_BPF_UDP_TICKET_H

#include <lb/udp_stock.h>

#include "lib/clones.h"
#include "udp/maps.h"
#include "udp/read.h"

/* The skb->tc_index of a datagram that has a ticket. lib/clones.h has those of its copy. */
#define UDP_ASKED 0x4c55

#define UDP_TICKETS   4096u
#define UDP_TICKET_NS 500000000ull /* the copy of an older ticket is lost */
#define UDP_STAMP     1ull

struct udp_ticket {
	__u64 id; /* atomic: udp_ticket_id(), plus UDP_STAMP; 0: the ticket is free */
	__u64 ns; /* CLOCK_MONOTONIC */
	struct lb_udp_served served; /* the socket that may stamp it */
};

/* The tickets of datagrams that are on their way up the stack, by their hash. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, UDP_TICKETS);
	__type(key, __u32);
	__type(value, struct udp_ticket);
} lb_udp_tickets SEC(".maps");

/* What all stocks share: the locks of clients, and the stamps of each listener. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_udp_depot);
} lb_udp_depot SEC(".maps");

/* The witness finds no ticket for a datagram that netfilter has changed. */
static __always_inline __u64 udp_ticket_id(__u64 hash, const struct udphdr *uh)
{
	return (lb_hash_mix(hash ^ ((__u32)uh->len << 16 | uh->check)) | 2) & ~UDP_STAMP;
}

static __always_inline struct udp_ticket *udp_ticket_of(__u64 id)
{
	return udp_element_of(&lb_udp_tickets, (id >> 32) % UDP_TICKETS);
}

/* Step 1. False: the ticket's element is taken, or there is no copy. */
static __always_inline bool udp_issue_ticket(struct __sk_buff *skb, const struct udp_packet *p,
					     const struct lb_udp_served *served, __u64 now_ns)
{
	__u64 id = udp_ticket_id(p->hash, &p->uh), old;
	struct udp_ticket *t = udp_ticket_of(id);
	long err;

	if (!t)
		return false;
	old = UDP_READ(t->id);
	if ((old && UDP_READ(t->ns) + UDP_TICKET_NS > now_ns) ||
	    __sync_val_compare_and_swap(&t->id, old, id) != old)
		return false;
	t->ns = now_ns;
	t->served = *served;
	skb->tc_index = UDP_COPY;
	err = bpf_clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
	skb->tc_index = UDP_ASKED;
	if (err)
		__sync_val_compare_and_swap(&t->id, id, 0);
	return !err;
}

/* A socket filter gets a datagram from its UDP header on. */
static __always_inline bool udp_read_addresses(struct __sk_buff *skb, struct lb_udp_key *key)
{
	__be32 v4[2];

	if (skb->protocol == bpf_htons(ETH_P_IPV6))
		return !bpf_skb_load_bytes_relative(skb, __builtin_offsetof(struct ipv6hdr, saddr),
						    key, 2 * sizeof(key->peer), BPF_HDR_START_NET);
	if (bpf_skb_load_bytes_relative(skb, __builtin_offsetof(struct iphdr, saddr), v4,
					sizeof(v4), BPF_HDR_START_NET))
		return false;
	lb_ip_map(key->peer, v4[0]);
	lb_ip_map(key->own, v4[1]);
	return true;
}

/* Step 2. Returns whether the copy takes the place of this datagram. */
static __always_inline bool udp_stamp_ticket(struct __sk_buff *skb)
{
	struct lb_udp_depot *common = udp_element_of(&lb_udp_depot, 0);
	const struct lb_udp_meta *meta = udp_element_of(&lb_udp_meta, 0);
	struct lb_udp_key key = {};
	struct udp_ticket *t;
	struct udphdr uh;
	__u32 listener;
	__u64 id;

	if (skb->tc_index != UDP_ASKED || !meta || bpf_skb_load_bytes(skb, 0, &uh, sizeof(uh)) ||
	    !udp_read_addresses(skb, &key))
		return false;
	key.peer_port = uh.source;
	key.own_port = uh.dest;
	id = udp_ticket_id(lb_udp_hash(&key, meta->secret), &uh);
	t = udp_ticket_of(id);
	if (!t || !common || t->served.cookie != bpf_get_socket_cookie(skb))
		return false;
	listener = t->served.listener;
	if (__sync_val_compare_and_swap(&t->id, id, id | UDP_STAMP) != id)
		return false;
	__sync_fetch_and_add(&common->stamps[listener % LB_UDP_ADDRESSES], 1);
	return true;
}

/* Whether the copy <p> has a ticket here. Another daemon's program may have made it. */
static __always_inline bool udp_has_ticket(const struct udp_packet *p)
{
	__u64 id = udp_ticket_id(p->hash, &p->uh);
	const struct udp_ticket *t = udp_ticket_of(id);

	return t && (UDP_READ(t->id) & ~UDP_STAMP) == id;
}

/*
 * Step 3. Returns whether the copy <p> has a stamp. A datagram that is still on its way, through
 * NFQUEUE for example, is the listener's from now on.
 */
static __always_inline bool udp_take_ticket(struct __sk_buff *skb, const struct udp_packet *p)
{
	__u64 id = udp_ticket_id(p->hash, &p->uh);
	struct udp_ticket *t = udp_ticket_of(id);

	skb->tc_index = UDP_ADMITTED;
	return t && __sync_val_compare_and_swap(&t->id, id, 0) == (id | UDP_STAMP) &&
	       __sync_val_compare_and_swap(&t->id, id | UDP_STAMP, 0) == (id | UDP_STAMP);
}

#endif
