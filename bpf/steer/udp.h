/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Finds the packets for UDP flows that have a client's address, and translates their ports. */
#ifndef LB_BPF_STEER_UDP_H
#define LB_BPF_STEER_UDP_H

#include <linux/bpf.h>
#include <linux/udp.h>

#include <bpf/bpf_helpers.h>

#include "steer/port.h"
#include "steer/read.h"
#include "steer/socket.h"

#define STEER_ICMP_CHECK 2 /* the offset of the checksum */

enum steer_verdict {
	STEER_NOT_OURS,
	STEER_TO_SOCKET,
	STEER_TOO_LATE, /* its socket has ended */
	STEER_DROP,     /* it is ours, but cannot be changed or would reach another program */
};

/*
 * Whether the fragments of a datagram are ours. Its id stands in place of the ports. The id 0
 * answers for the datagrams whose first fragment has not come yet.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, LB_STEER_FRAGMENTS_MAX);
	__type(key, struct lb_steer_key);
	__type(value, __u8);
} lb_steer_pieces SEC(".maps");

static __always_inline void steer_udp_set_id(struct lb_steer_key *key, __u32 id)
{
	key->backend_port = (lb_port)(id >> 16);
	key->port = (lb_port)id;
}

static __always_inline void steer_udp_note_first(struct lb_steer_key *key, __u32 id, __u8 ours)
{
	steer_udp_set_id(key, id);
	if (id)
		bpf_map_update_elem(&lb_steer_pieces, key, &ours, BPF_ANY);
	steer_udp_set_id(key, 0);
	if (ours && !bpf_map_lookup_elem(&lb_steer_pieces, key))
		bpf_map_update_elem(&lb_steer_pieces, key, &ours, BPF_ANY);
}

static __always_inline bool steer_udp_follows(struct lb_steer_key *key, __u32 id)
{
	const __u8 *ours;

	steer_udp_set_id(key, id);
	ours = bpf_map_lookup_elem(&lb_steer_pieces, key);
	if (ours)
		return *ours;
	steer_udp_set_id(key, 0);
	return bpf_map_lookup_elem(&lb_steer_pieces, key);
}

/* An error is about a datagram that went to the backend. Here <at> is where ICMP begins. */
static __always_inline bool steer_udp_read_error(struct __sk_buff *skb, __u32 at,
						 struct lb_steer_key *key,
						 struct steer_port_place *place)
{
	const __u32 quote_at = at + ICMP_HEADER_LEN;
	struct ip_header quoted;
	__be16 ports[2];
	__u8 type;

	if (bpf_skb_load_bytes(skb, at, &type, 1) ||
	    !ip_is_icmp_error(skb->protocol == bpf_htons(ETH_P_IPV6), type))
		return false;
	if (!ip_header_read(skb, quote_at, key->client, key->backend, &quoted) ||
	    quoted.protocol != IPPROTO_UDP || quoted.later ||
	    bpf_skb_load_bytes(skb, quote_at + quoted.len, ports, sizeof(ports)))
		return false;
	key->port = ports[0];
	key->backend_port = ports[1];
	*place = (struct steer_port_place){quote_at + quoted.len, at + STEER_ICMP_CHECK, 0};
	return true;
}

/* Reads the ports of a datagram on its <way>. Here <at> is where UDP begins. */
static __always_inline bool steer_udp_read_ports(struct __sk_buff *skb, __u32 at,
						 enum lb_steer_way way, struct lb_steer_key *key,
						 struct steer_port_place *place)
{
	const bool answer = way == LB_STEER_TO_SOCKET;
	struct udphdr uh;

	if (bpf_skb_load_bytes(skb, at, &uh, sizeof(uh)))
		return false;
	key->port = answer ? uh.dest : uh.source;
	key->backend_port = answer ? uh.source : uh.dest;
	*place = (struct steer_port_place){
		.port_at = at + (answer ? __builtin_offsetof(struct udphdr, dest) : 0),
		.check_at = at + __builtin_offsetof(struct udphdr, check),
		.flags = BPF_F_MARK_MANGLED_0,
	};
	return true;
}

/*
 * Finds an answer to such a flow, a fragment of one, or an ICMP error about the flow, and gives it
 * the socket's port. All sockets have ports from <port_min> to <port_max>. Returns enum
 * steer_verdict. Not static: the verifier checks it once.
 */
__noinline int steer_udp(struct __sk_buff *skb, __u32 at, __u32 port_min, __u32 port_max)
{
	struct lb_steer_udp_key flow = {.bits = LB_STEER_KEY_BITS};
	struct steer_port_place place;
	struct ip_header ip;
	lb_port port;
	bool ours, foreign;

	if (!ip_header_read(skb, at, flow.key.backend, flow.key.client, &ip))
		return STEER_NOT_OURS;
	if (ip.protocol == IPPROTO_UDP && ip.later)
		return steer_udp_follows(&flow.key, ip.id) ? STEER_TO_SOCKET : STEER_NOT_OURS;
	if (ip.protocol == (skb->protocol == bpf_htons(ETH_P_IP) ? IPPROTO_ICMP : IPPROTO_ICMPV6)) {
		if (ip.fragment || !steer_udp_read_error(skb, at + ip.len, &flow.key, &place))
			return STEER_NOT_OURS;
	} else if (ip.protocol != IPPROTO_UDP ||
		   !steer_udp_read_ports(skb, at + ip.len, LB_STEER_TO_SOCKET, &flow.key, &place)) {
		return STEER_NOT_OURS;
	}
	port = steer_port_for(&flow.key, LB_STEER_TO_SOCKET);
	if (port && !steer_port_replace(skb, &place, flow.key.port, port))
		return STEER_DROP;
	/* The socket's port counts too: this host's own errors quote a datagram before egress. */
	ours = port ||
	       (bpf_ntohs(flow.key.port) >= port_min && bpf_ntohs(flow.key.port) <= port_max &&
		bpf_map_lookup_elem(&lb_steer_udp, &flow));
	if (port)
		flow.key.port = port;
	foreign = ours &&
		  steer_udp_is_foreign(skb, skb->protocol == bpf_htons(ETH_P_IPV6), &flow.key);
	if (ip.fragment)
		steer_udp_note_first(&flow.key, ip.id, ours);
	if (foreign)
		return STEER_DROP;
	return ours ? STEER_TO_SOCKET : STEER_NOT_OURS;
}

/*
 * Gives a datagram that the socket of such a flow has sent the client's port. Returns 0 if it has
 * to be dropped. Not static: the verifier checks it once.
 */
__noinline int steer_udp_question(struct __sk_buff *skb, __u32 at)
{
	struct steer_port_place place;
	struct lb_steer_key key = {};
	struct ip_header ip;
	lb_port port;

	if (skb->tc_index == LB_STEER_TRANSLATED ||
	    !ip_header_read(skb, at, key.client, key.backend, &ip) || ip.protocol != IPPROTO_UDP ||
	    ip.later || !steer_udp_read_ports(skb, at + ip.len, LB_STEER_TO_BACKEND, &key, &place))
		return 1;
	port = steer_port_for(&key, LB_STEER_TO_BACKEND);
	if (!port)
		return 1;
	skb->tc_index = LB_STEER_TRANSLATED;
	return steer_port_replace(skb, &place, key.port, port);
}

#endif
