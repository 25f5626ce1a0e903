/* SPDX-License-Identifier: MIT */
/*
 * Forwarding at XDP. The programs xdp_graft and xdp_udp forward packets of established flows from
 * the same tables as tc_graft and tc_udp. They decide before their first change, and a packet that
 * they pass meets those programs as it came. So any packet may take either hook.
 *
 * XDP has no routes, neighbours or queues, and learns nothing when a frame cannot be sent. The
 * daemon therefore says which interfaces may be used together, and keeps the next hops. All of that
 * holds only until a deadline, so the flows of a daemon that hangs or has died return to TC.
 *
 *	lb_xdp_shared   struct lb_xdp_shared, one; mapped into the daemon
 *	lb_xdp_hops     struct lb_xdp_neighbour -> struct lb_xdp_hop
 *	lb_xdp_used     ring of struct lb_xdp_neighbour: stale ones that packets have left by
 *	lb_xdp_ports    an interface's number -> its ifindex, for the redirect
 *	lb_xdp_sent     per CPU: packets forwarded, by lb_xdp_pair()
 *	lb_xdp_passed   per CPU: packets of flows that were left to TC, by xdp_passes.def
 *	lb_xdp_udp      the program that xdp_graft calls for datagrams
 *
 * None of them is pinned: each daemon has its own.
 */
#ifndef LB_XDP_H
#define LB_XDP_H

#include <lb/address.h>

#define LB_XDP_IFACES_MAX 64u /* the bits of a word */
/* An interface's number is its ifindex modulo LB_XDP_IFACES_MAX, or one of the next few. */
#define LB_XDP_IFACE_TRIES 4u
#define LB_XDP_HOPS_MAX    65536u
#define LB_XDP_DEADLINE_NS 5000000000ull

/* An interface at which the programs receive or send. One cache line. */
struct lb_xdp_card {
	__u32 ifindex; /* 0: the number is free. It is written last */
	/*
	 * The number of the interface that routes name. For a member of a bond that is the bond's,
	 * whose other members then count. Otherwise it is its own.
	 */
	__u8 master;
	/*
	 * 1: a packet is forwarded only if the route to its sender leads over this interface. Its
	 * card may have removed a VLAN tag, and the packet would then belong to another interface.
	 */
	__u8 symmetric;
	__u16 mtu;
	lb_mac mac;
	__u8 pad[2];
	/* Bit n stands for packets that arrive here and leave by interface n. */
	__u64 open;     /* they are forwarded */
	__u64 on_trial; /* bpf/xdp/trial.h selects some */
	__u64 watched;  /* they are forwarded, and some become samples (lb/xdp_samples.h) */
	__u64 pad2[3];
};
_Static_assert(sizeof(struct lb_xdp_card) == 64, "a cache line");

struct lb_xdp_shared {
	__u64 until_ns; /* the deadline, CLOCK_MONOTONIC; 0 sends all packets to TC */
	__u64 pad[7];
	struct lb_xdp_card cards[LB_XDP_IFACES_MAX];
};

/* The number of the interface that has <ifindex>, or -1. */
static inline int lb_xdp_iface_number(const struct lb_xdp_shared *shared, __u32 ifindex)
{
	for (__u32 i = 0; i < LB_XDP_IFACE_TRIES && ifindex; i++) {
		__u32 number = (ifindex + i) % LB_XDP_IFACES_MAX;

		if (shared->cards[number].ifindex == ifindex)
			return (int)number;
	}
	return -1;
}

#define LB_XDP_PAIRS_MAX (LB_XDP_IFACES_MAX * LB_XDP_IFACES_MAX)

static inline __u32 lb_xdp_pair(__u32 in, __u32 out)
{
	return in * LB_XDP_IFACES_MAX + out;
}

/* A gateway, or a peer on the link. */
struct lb_xdp_neighbour {
	__u32 ifindex;
	lb_mapped_ip addr;
};

struct lb_xdp_hop {
	lb_mac mac;
	/* 0: the next packet sets it, and reports the neighbour in lb_xdp_used. */
	__u8 used;
	__u8 round; /* the daemon's */
};

enum lb_xdp_pass {
#define LB_XDP_PASS(symbol, word, help) LB_XDP_PASS_##symbol,
#include <lb/xdp_passes.def>
#undef LB_XDP_PASS
	LB_XDP_PASS_MAX_
};

#endif
