/* SPDX-License-Identifier: MIT */
/*
 * The path `nat` for UDP: the kernel's program begins flows (lb/udp.h) that the daemon has
 * prepared. The daemon selects a rule's next backends ahead of time. Each such turn gets an entry
 * with its port and its key of leg 1, and waits in the rule's stock for a client.
 *
 *           the daemon             the program              the program
 *     FREE -----------> PREPARED --------------> CLAIMED --------------> OPEN
 *      ^                    |                          leg 0 is linked
 *      +--------------------+ the daemon withdraws it
 *
 * Invariants
 *  S1  Turns are taken in their order. If the next one has no entry that fits, the datagram goes to
 *      the daemon, which takes that turn. So weights hold over both paths.
 *  S2  An entry leaves PREPARED by compare-and-swap, so it is either claimed or withdrawn.
 *  S3  A key of leg 0 is linked only under its lock, after a search in vain. So a client has one
 *      flow. The program never waits for a lock.
 *  S4  The access list changes only while the stock has no entry.
 *
 * Each daemon has these tables for itself. They are not pinned.
 */
#ifndef LB_UDP_STOCK_H
#define LB_UDP_STOCK_H

#include <lb/admit.h>
#include <lb/udp.h>

#define LB_UDP_STOCKS       64u
#define LB_UDP_STOCK_TURNS  1024u
#define LB_UDP_STOCK_NODES  64u /* of the access list, for each family */
#define LB_UDP_STOCK_LEVELS 3u  /* that so many nodes have at most */
#define LB_UDP_ADDRESSES    4096u
#define LB_UDP_LOCKS        1024u

/* The key of lb_udp_served: where the daemon has seen a rule's clients send to. */
struct lb_udp_address {
	lb_mapped_ip addr;
	lb_port port;
	__u8 pad[2];
};

struct lb_udp_served {
	__u64 cookie; /* of the listener's socket */
	__u32 stock;
	__u32 listener; /* its index in lb_udp_depot.stamps */
};

struct lb_udp_turn {
	/* The state of the PREPARED entry, plus its number. 0: the turn has none. */
	__u64 entry;
	__u64 until_ns; /* CLOCK_MONOTONIC: the program may claim the entry until then */
};

struct lb_udp_stock {
	/* The turns from <head> to <tail> wait. Both only grow, and wrap around. */
	__u32 head;   /* compare-and-swap */
	__u32 tail;   /* the daemon writes it */
	__u32 closed; /* 1: the turns are out of date. Any thread of the daemon may set it */
	__u32 v4_nodes, v6_nodes; /* 0: the rule has no access list */
	__u32 rule;               /* its index, for the bans */
	__u32 pad[10];
	struct lb_udp_turn turns[LB_UDP_STOCK_TURNS];
	struct lb_acl_v4_node v4[LB_UDP_STOCK_NODES];
	struct lb_acl_v6_node v6[LB_UDP_STOCK_NODES];
};
_Static_assert(sizeof(struct lb_udp_stock) % 64 == 0, "whole cache lines");

/* What all stocks share. */
struct lb_udp_depot {
	__u32 locks[LB_UDP_LOCKS];
	/* atomic: the datagrams that the witness has taken from each listener */
	__u32 stamps[LB_UDP_ADDRESSES];
};

/* Returns the lock of the key with <hash>, or NULL if it is taken. */
static inline __u32 *lb_udp_try_lock(struct lb_udp_depot *common, __u64 hash)
{
	__u32 *word = &common->locks[hash % LB_UDP_LOCKS];

	return __sync_val_compare_and_swap(word, 0, 1) ? (__u32 *)0 : word;
}

static inline void lb_udp_unlock(__u32 *word)
{
	__sync_val_compare_and_swap(word, 1, 0);
}

#endif
