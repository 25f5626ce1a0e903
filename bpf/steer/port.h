/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The UDP flows that have a client's address, and the translation of their ports (lb/steer.h). */
#ifndef LB_BPF_STEER_PORT_H
#define LB_BPF_STEER_PORT_H

#include <linux/bpf.h>
#include <stdbool.h>

#include <bpf/bpf_helpers.h>

#include <lb/steer.h>

/* The addresses of UDP flows that have a client's address. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, LB_STEER_UDP_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_steer_udp_key);
	__type(value, __u8); /* enum lb_steer_udp_kind */
} lb_steer_udp SEC(".maps");

/* For UDP flows that keep the client's port: that port by the socket's, and the reverse. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 2 * LB_STEER_UDP_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_steer_port_key);
	__type(value, lb_port);
} lb_steer_ports SEC(".maps");

/* Returns the port that replaces that of <key> on its <way>; 0: there is none. */
static __always_inline lb_port steer_port_for(const struct lb_steer_key *key, enum lb_steer_way way)
{
	struct lb_steer_port_key k = {{LB_STEER_PORT_KEY_BITS, *key}, way};
	const lb_port *other = bpf_map_lookup_elem(&lb_steer_ports, &k);
	const __u8 *kind;

	if (!other)
		return 0;
	/* A daemon of an earlier version ends flows without knowing of lb_steer_ports. */
	k.flow.bits = LB_STEER_KEY_BITS;
	if (way == LB_STEER_TO_SOCKET)
		k.flow.key.port = *other;
	kind = bpf_map_lookup_elem(&lb_steer_udp, &k.flow);
	return kind && *kind == LB_STEER_UDP_TRANSLATED ? *other : 0;
}

/* Where a packet has the port of its flow, and the checksum that covers it. */
struct steer_port_place {
	__u32 port_at, check_at;
	__u32 flags; /* for bpf_l4_csum_replace() */
};

/* False: the packet has to be dropped. */
static __always_inline bool steer_port_replace(struct __sk_buff *skb,
					       const struct steer_port_place *place, lb_port from,
					       lb_port to)
{
	return !bpf_skb_store_bytes(skb, place->port_at, &to, sizeof(to), 0) &&
	       !bpf_l4_csum_replace(skb, place->check_at, from, to, place->flags | sizeof(to));
}

#endif
