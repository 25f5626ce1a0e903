/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The programs' side of leases and claims: see include/lb/nat_lease.h. */
#ifndef LB_BPF_NAT_LEASE_H
#define LB_BPF_NAT_LEASE_H

#include <lb/nat_lease.h>

#include "nat/scratch.h"
#include "nat/select.h"

/* A lease is renewed in the last of so many parts of its length. */
#define NAT_LEASE_PARTS 4
/* Most SYNs that stay with the listener in that part, one after the other. */
#define NAT_RENEWALS 4
/* A request for claims is repeated after this time, if the daemon has not answered. */
#define NAT_ASK_AGAIN_NS 100000000ull

/* How long leases last, and whether conntrack is in use. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_nat_terms);
} lb_nat_terms SEC(".maps");

struct nat_lease_chunk {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_NAT_BACKENDS_CHUNK);
	__uint(map_flags, BPF_F_MMAPABLE);
	CHUNKS_TYPES(struct lb_nat_lease);
};

/* The directory of the backends' leases and claims. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, LB_NAT_BACKENDS_CHUNKS);
	__type(key, __u32);
	__array(values, struct nat_lease_chunk);
} lb_nat_leases SEC(".maps");

/* The bytes of lb_nat_taken_key(). */
struct nat_taken_key {
#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
	__u16 port, source;
	__u32 backend;
#else
	__u32 backend;
	__u16 source, port;
#endif
};

/* Ports that other connections have in conntrack, and when that was found. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct nat_taken_key);
	__type(value, __u64); /* CLOCK_MONOTONIC */
} lb_nat_taken SEC(".maps");

static __always_inline const struct lb_nat_terms *nat_terms_of(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_nat_terms, &zero);
}

static __always_inline struct lb_nat_lease *nat_lease_of(__u32 backend)
{
	return chunks_entry_of(&lb_nat_leases, LB_NAT_BACKENDS_CHUNK, backend);
}

/* --- leases ----------------------------------------------------------------------------------- */

/* Whether this SYN is to stay with the listener, so that the backend's lease does not run out. */
static __always_inline bool nat_is_renewal(__u32 backend, __u64 now)
{
	const struct lb_nat_terms *t = nat_terms_of();
	struct lb_nat_lease *l = nat_lease_of(backend);
	__u64 length = t && l ? lb_nat_lease_ns(t, l) : 0, part, last;

	if (!t || !l || !length || (!l->transparent && lb_nat_is_steady(t, now)))
		return false;
	part = length / NAT_LEASE_PARTS;
	last = *(volatile __u64 *)&l->renewal_ns;
	return now > l->granted_ns + length - part && now > last + part / NAT_RENEWALS &&
	       __sync_val_compare_and_swap(&l->renewal_ns, last, now) == last;
}

/* --- claims ----------------------------------------------------------------------------------- */

/* Wakes the daemon up, so that it claims ports. <what> is an enum lb_nat_notice_kind. */
static __always_inline void nat_ask_for_claims(struct lb_nat_lease *l, __u32 backend, __u32 what,
					       __u64 now)
{
	struct lb_nat_notice *n;

	if (l->asked_ns + NAT_ASK_AGAIN_NS > now)
		return;
	l->asked_ns = now;
	n = nat_notice_new(what, backend);
	if (n)
		bpf_ringbuf_submit(n, BPF_RB_FORCE_WAKEUP);
}

/* Whether the flows to <b> need claims, where conntrack is in use. */
static __always_inline bool nat_needs_claims(const struct lb_nat_lease *l,
					     const struct lb_nat_backend *b)
{
	return b->port && !l->transparent && !l->local;
}

/* Whether the next port of <b> is claimed. Asks for more claims in time. */
static __always_inline bool nat_has_claims(const struct lb_nat_terms *t, struct lb_nat_lease *l,
					   const struct lb_nat_backend *b, __u32 backend, __u64 now)
{
	__u32 cursor = *(volatile __u32 *)&b->cursor;

	if (!lb_nat_holds(t, l->claimed_ns, LB_NAT_CLAIM_OLD_NS, now) ||
	    (__s32)(cursor - l->running_out) >= 0)
		nat_ask_for_claims(l, backend, LB_NAT_NOTICE_FEW_PORTS, now);
	return lb_nat_holds(t, l->claimed_ns, LB_NAT_CLAIM_NS, now) &&
	       (__s32)(cursor - l->claimed) < 0;
}

/*
 * Whether a search for a port has come to the end of the claims. Then it asks for more. Not static:
 * the verifier checks it once.
 */
__noinline int nat_is_beyond_claims(__u32 backend, __u32 turn, __u64 now)
{
	const struct lb_nat_terms *t = nat_terms_of();
	struct lb_nat_lease *l = nat_lease_of(backend);

	if (!t || !l || !t->tracked || (__s32)(turn - l->claimed) < 0)
		return false;
	nat_ask_for_claims(l, backend, LB_NAT_NOTICE_FEW_PORTS, now);
	return true;
}

/*
 * Whether conntrack lets a flow have the port that nat_aim() has just put into <r>. Not static: the
 * verifier checks it once.
 */
__noinline int nat_is_claimed(const struct nat_scratch *r, __u32 backend)
{
	const struct lb_nat_terms *t = nat_terms_of();
	const struct lb_nat_lease *l = nat_lease_of(backend);
	const __u64 *found;
	__u64 key;

	if (!r || !t || !l)
		return false;
	if (!t->tracked || l->taken_ns < l->claimed_ns)
		return true;
	key = lb_nat_taken_key(backend, r->aim.source, bpf_ntohs(r->leg.sport));
	found = bpf_map_lookup_elem(&lb_nat_taken, &key);
	return !found || *found < l->claimed_ns;
}

/* No port was found towards <backend>. Those that other connections had may be free by now. */
__noinline int nat_note_no_port(__u32 backend, __u64 now)
{
	struct lb_nat_lease *l = nat_lease_of(backend);

	if (l && l->taken_ns && l->taken_ns >= l->claimed_ns)
		nat_ask_for_claims(l, backend, LB_NAT_NOTICE_NO_PORT, now);
	return 0;
}

/* --- backends on this host: see LOCAL --------------------------------------------------------- */

/* Whether the backend of <l> is on this host, and conntrack is in use. */
static __always_inline bool nat_is_tracked_here(const struct lb_nat_lease *l)
{
	const struct lb_nat_terms *t = l && l->local ? nat_terms_of() : NULL;

	return t && t->tracked;
}

/* Whether <b> is another rule on this path. Its flows have no socket that could show a SYN. */
static __always_inline bool nat_is_our_listener(const struct lb_nat_backend *b)
{
	struct lb_nat_listener key = {.port = b->port};

	nat_map_leg_address(b->ipv6, b->addr, key.addr);
	return bpf_map_lookup_elem(&lb_nat_listen, &key);
}

/* Counts a miss of <backend>. Those of flows that began before the pause count as one. */
static __always_inline void nat_note_miss(__u32 backend, __u64 now)
{
	const struct lb_nat_terms *t = nat_terms_of();
	struct lb_nat_lease *l = nat_lease_of(backend);
	__u8 misses;

	if (!t || !l || lb_nat_pauses(t, l, now))
		return;
	misses = l->misses;
	l->question_ms = (__u32)(now / 1000000);
	l->misses = misses < LB_NAT_MISSES_MAX ? misses + 1 : LB_NAT_MISSES_MAX;
}

/* --- marks: see MARKS ------------------------------------------------------------------------- */

/* Not static: the verifier checks it once. */
__noinline int nat_mark(__u32 backend)
{
	struct lb_nat_terms *t = (struct lb_nat_terms *)nat_terms_of();
	struct lb_nat_notice *n;

	backend &= LB_NAT_BACKENDS_MAX;
	if (!t || t->marked[backend] == LB_NAT_SELECTED)
		return 0;
	*(volatile __u8 *)&t->marked[backend] = LB_NAT_SELECTED;
	/* This is also the barrier between the two accesses. The daemon has the opposite order. */
	if (!__sync_val_compare_and_swap(&t->dozes, 1, 0))
		return 0;
	n = nat_notice_new(LB_NAT_NOTICE_BUSY, backend);
	if (n)
		bpf_ringbuf_submit(n, BPF_RB_FORCE_WAKEUP);
	return 0;
}

/* --- all of them ------------------------------------------------------------------------------ */

/*
 * Why only the daemon can connect a client of <port> to <backend> now, as a counter; 0: the path
 * can. Not static: the verifier checks it once.
 */
__noinline int nat_find_obstacle(__u32 backend, int ipv6, __u32 port, __u64 now)
{
	const struct lb_nat_backend *b = nat_backend_of(backend);
	const struct lb_nat_config *c = nat_config_of();
	const struct lb_nat_terms *t = nat_terms_of();
	struct lb_nat_lease *l = nat_lease_of(backend);
	bool claimed;
	__u32 why;

	if (!b || !c || !t || !l)
		return LB_NAT_COUNT_UP_FULL;
	why = lb_nat_lasting_obstacle(t, l, b, ipv6);
	if (why)
		return (int)why;
	nat_mark(backend);
	port = bpf_ntohs(port);
	/* Keeps the mask below: the verifier knows no bounds after a byte swap. */
	asm volatile("" : "+r"(port));
	if (!lb_nat_covers(t, b, port & 0xffff))
		return LB_NAT_COUNT_UP_LEASE;
	/* This comes first, so that the daemon claims ports while it earns the lease. */
	claimed = !t->tracked || !nat_needs_claims(l, b) || nat_has_claims(t, l, b, backend, now);
	if (!lb_nat_is_leased(t, l, now))
		return LB_NAT_COUNT_UP_LEASE;
	if (!claimed || lb_nat_pauses(t, l, now) ||
	    (t->tracked && l->local && nat_is_our_listener(b)))
		return LB_NAT_COUNT_UP_CONNTRACK;
	return nat_is_flooded(c, b) ? LB_NAT_COUNT_UP_FLOOD : 0;
}

#endif
