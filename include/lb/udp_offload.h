/* SPDX-License-Identifier: MIT */
/*
 * How the program tc_udp forwards the flows of lb/udp.h. It may leave any datagram to the daemon's
 * sockets, which forward it for the same flow.
 *
 * Each leg of a flow has a gate. The program forwards datagrams from that leg only while the gate
 * equals lb_udp_meta.epoch. The daemon opens it after it has forwarded a datagram itself, which has
 * thus passed the firewall. A new epoch closes all gates. A gate without LB_UDP_GATE_EPOCH counts
 * the datagrams that the program has left and the daemon has not read yet. The daemon waits for 0,
 * so that none of them is overtaken.
 *
 *	lb_udp_meta, lb_udp_index, lb_udp_flows   the table; pinned
 *	lb_graft_udp    the programs that tc_graft calls; pinned
 *	lb_udp_ways     struct lb_nat_prefix -> struct lb_nat_route, to all peers
 *	lb_udp_mtus     struct lb_udp_peer -> struct lb_udp_mtu, from ICMP
 *	lb_udp_shared   struct lb_udp_shared, one
 *	lb_udp_ring     the number (__u32) of each entry that the program has made ANSWERED
 *	lb_udp_counts   datagrams by enum lb_udp_pass
 *
 * The last five belong to one program, so each daemon has its own.
 */
#ifndef LB_UDP_OFFLOAD_H
#define LB_UDP_OFFLOAD_H

#include <lb/udp.h>

enum lb_udp_entry_point { LB_UDP_PROGRAM_DATAGRAM, LB_UDP_PROGRAM_ICMP, LB_UDP_PROGRAM_MAX_ };

#define LB_UDP_GATE_EPOCH  0x80000000u /* each epoch has this bit */
#define LB_UDP_WAITING_MAX 0x40000000u

/* The datagrams that wait behind a closed gate. */
static inline __u32 lb_udp_gate_waiting(__u32 gate)
{
	return gate & LB_UDP_GATE_EPOCH ? 0 : gate;
}

/*
 * What is known about NAT of this host between the flow's port and its backend. In leg 0,
 * LB_UDP_UNTRANSLATED says that conntrack has shown both legs without NAT, and LB_UDP_UNSHARED that
 * it was asked in vain.
 */
enum lb_udp_proof {
	LB_UDP_UNCHECKED,
	/* No other connection has these addresses. An answer that is `seen` proves the rest. */
	LB_UDP_UNSHARED,
	LB_UDP_UNTRANSLATED,
	LB_UDP_TRANSLATED, /* the gates stay closed */
	LB_UDP_HELPED,     /* the same, for a conntrack helper that reads the client's side */
};

/* The program writes the last one, and the daemon the others. */
enum lb_udp_when { LB_UDP_NEVER, LB_UDP_EARLIER, LB_UDP_LATELY };

/* What the program has done with a packet of a flow. */
enum lb_udp_pass {
#define LB_UDP_PASS(symbol, word, why, help) LB_UDP_PASS_##symbol,
#include <lb/udp_passes.def>
#undef LB_UDP_PASS
	LB_UDP_PASS_MAX_
};

#define LB_UDP_RING_BYTES (512u * 1024u) /* 32,768 entries */
#define LB_UDP_STRAYS     65536u
#define LB_UDP_MTUS_MAX   16384u
/* As long as Linux keeps a path's MTU by default (net.ipv4.route.mtu_expires). */
#define LB_UDP_MTU_NS (600 * 1000000000ull)

struct lb_udp_peer {
	lb_mapped_ip addr;
};

struct lb_udp_mtu {
	__u64 until_ns;
	__u32 bytes;
	__u32 pad;
};

struct lb_udp_shared {
	__u64 mtus_until_ns; /* then all of lb_udp_mtus have expired */
	/* Of sockets, for IPv4 and IPv6. 0: the program must not forward. */
	__u8 hop_limit[2];
	__u8 pad[54];
	__u32 polls; /* 1: the daemon will read the ring without a wakeup */
	__u32 pad2[15];
	/*
	 * The lb_udp_tag() of recent datagrams without a flow. A first one that is not here has
	 * come through NAT or a tunnel, and its answers must take the same way back.
	 */
	__u32 strays[LB_UDP_STRAYS];
};

static inline __u32 *lb_udp_stray_of(struct lb_udp_shared *shared, __u64 hash)
{
	return &shared->strays[hash >> 24 & (LB_UDP_STRAYS - 1)];
}

#endif
