/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Keeps a UDP port for a service of this host while that restarts. Otherwise the range would get
 * its clients, and if a backend answered them, the daemon would bind the port for good.
 */
#ifndef LB_BPF_RANGES_SERVICE_H
#define LB_BPF_RANGES_SERVICE_H

#include <lb/ranges.h>

#include "ranges/owner.h"

/* A socket is a service's if it gets datagrams over this time. That of a resolver does not. */
#define SERVICE_AGE_NS  1000000000ull
#define SERVICE_KEEP_NS 120000000000ull

struct service_seen {
	__u64 inode; /* of the socket; 0: it is the kernel's, as for WireGuard */
	__u64 since_ns;
	__u64 keep_until_ns;
};

/* The sockets of other programs that have got datagrams inside a range. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct lb_range_gap);
	__type(value, struct service_seen);
} lb_range_others SEC(".maps");

/* Notes that <sk> gets a datagram for <at>. */
static __always_inline void service_note(const struct lb_range_gap *at, const struct sock *sk)
{
	struct service_seen *seen, fresh = {};

	if (BPF_CORE_READ(sk, sk_rcvlowat) == LB_RANGES_OWN_LOWAT)
		return;
	fresh.inode = BPF_CORE_READ(sk, sk_socket, file, f_inode, i_ino);
	fresh.since_ns = bpf_ktime_get_ns();
	seen = bpf_map_lookup_elem(&lb_range_others, at);
	if (!seen) {
		bpf_map_update_elem(&lb_range_others, at, &fresh, BPF_NOEXIST);
	} else if (seen->inode != fresh.inode) {
		seen->inode = fresh.inode;
		seen->since_ns = fresh.since_ns;
	} else if (fresh.since_ns > seen->since_ns + SERVICE_AGE_NS) {
		seen->since_ns = fresh.since_ns;
		seen->keep_until_ns = fresh.since_ns + SERVICE_KEEP_NS;
	}
}

static __always_inline bool service_may_return(const struct lb_range_gap *at)
{
	const struct service_seen *seen = bpf_map_lookup_elem(&lb_range_others, at);

	return seen && seen->keep_until_ns > bpf_ktime_get_ns();
}

#endif
