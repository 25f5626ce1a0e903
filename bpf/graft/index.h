/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * A shortcut from a packet to its established flow. A look-up in lb_graft_v4 or lb_graft_v6 reads
 * a bucket and an element, each in a page of its own, before it knows the entry. With many flows
 * the CPU waits for both. The index is small enough to stay in its cache.
 *
 * The index is only a hint. A slot counts if its entry has the packet's addresses and still has
 * its keys, so nobody needs to remove or lock a slot. The hash tables fill it as packets come.
 */
#ifndef LB_BPF_GRAFT_INDEX_H
#define LB_BPF_GRAFT_INDEX_H

#include <lb/hash.h>

#include "graft/key.h"

/* The recent entries of established flows, by a hash of their addresses. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE); /* aligns the buckets */
	__type(key, __u32);
	__type(value, struct lb_graft_bucket);
} lb_graft_index SEC(".maps");

/* How many buckets are in use, less 1. The daemon fits that to the number of flows. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, __u32);
} lb_graft_mask SEC(".maps");

#define INDEX_VALUES (2 * LB_GRAFT_ENTRIES_MAX) /* a slot is a tag plus a value below this */

static __always_inline __u64 graft_index_hash(const struct packet *p)
{
	const __be32 *from = p->f.ip6.saddr.in6_u.u6_addr32, *to = p->f.ip6.daddr.in6_u.u6_addr32;
	const __u64 odd = 0x9e3779b97f4a7c15ull;
	__u64 h = *(const __u32 *)&p->f.th.source;

	if (!p->ipv6)
		return lb_hash_mix(h * odd + ((__u64)p->f.ip4.saddr << 32 | p->f.ip4.daddr));
	for (int i = 0; i < 4; i++)
		h = (h ^ h >> 32) * odd + ((__u64)from[i] << 32 | to[i]);
	return lb_hash_mix(h);
}

/* Whether <p> answers the packets that leave like <out>. */
static __always_inline bool graft_answers(const struct packet *p, const struct lb_graft_leg *out)
{
	const __be32 *from = p->f.ip6.saddr.in6_u.u6_addr32, *to = p->f.ip6.daddr.in6_u.u6_addr32;
	__u32 differs = 0;

	if (p->f.th.source != out->dport || p->f.th.dest != out->sport ||
	    p->ipv6 != !!(out->fixed & LB_GRAFT_IPV6))
		return false;
	if (!p->ipv6)
		return p->f.ip4.saddr == out->daddr[0] && p->f.ip4.daddr == out->saddr[0];
	for (int i = 0; i < 4; i++)
		differs |= (from[i] ^ out->daddr[i]) | (to[i] ^ out->saddr[i]);
	return !differs;
}

/*
 * Whether both keys of <g> are in the hash tables. Sessions may belong to an earlier version of the
 * daemon, which does not set LB_GRAFT_UNHOOKED.
 */
static __always_inline bool graft_is_hooked(const struct lb_graft *g)
{
	return g->stage == LB_GRAFT_FULL && g->owner != LB_GRAFT_SESSION &&
	       !(g->leg[0].flags & LB_GRAFT_GONE) &&
	       !(g->leg[1].flags & (LB_GRAFT_GONE | LB_GRAFT_UNHOOKED));
}

static __always_inline struct lb_graft_bucket *graft_index_bucket(__u64 hash)
{
	__u32 at = 0;
	const __u32 *mask = bpf_map_lookup_elem(&lb_graft_mask, &at);

	if (mask)
		at = (__u32)hash & *mask;
	return bpf_map_lookup_elem(&lb_graft_index, &at);
}

/* Never 0, which is an empty slot. */
static __always_inline __u32 graft_index_tag(__u64 hash)
{
	return ((__u32)(hash >> 32) | INDEX_VALUES) & ~(INDEX_VALUES - 1);
}

/* Lets the CPU fetch the bucket for <hash> while the caller does other work. */
static __always_inline void graft_index_prefetch(__u64 hash)
{
	const struct lb_graft_bucket *b = graft_index_bucket(hash);

	if (b)
		(void)*(const volatile __u32 *)b->slot;
}

/*
 * Returns the value that the index has for <hash>, or at least INDEX_VALUES. It has no branch, as
 * the CPU could not guess the slot. Two slots with one tag only give a wrong hint.
 */
static __always_inline __u32 graft_index_get(__u64 hash)
{
	const struct lb_graft_bucket *b = graft_index_bucket(hash);
	__u32 tag = graft_index_tag(hash), found = 0;

	if (!b)
		return INDEX_VALUES;
#pragma unroll
	for (__u32 i = 0; i < LB_GRAFT_SLOTS; i++) {
		__u64 below = (__u64)(*(const volatile __u32 *)&b->slot[i] ^ tag) - INDEX_VALUES;

		found |= (__u32)below & (__u32)(below >> 32);
		barrier_var(found);
	}
	return found ^ ~(INDEX_VALUES - 1);
}

/* Notes <value> in place of those with its tag, in an empty slot if there is one. */
__noinline int graft_index_put(__u64 hash, __u32 value)
{
	struct lb_graft_bucket *b = graft_index_bucket(hash);
	__u32 tag = graft_index_tag(hash), at = bpf_get_prandom_u32();

	if (!b)
		return 0;
	for (__u32 i = 0; i < LB_GRAFT_SLOTS; i++) {
		if ((b->slot[i] ^ tag) < INDEX_VALUES)
			b->slot[i] = 0;
		if (!b->slot[i])
			at = i;
	}
	asm volatile("" : "+r"(at));
	b->slot[at % LB_GRAFT_SLOTS] = tag | value;
	return 0;
}

/* Like graft_find_entry(), by the index if it can. <hash> is graft_index_hash(). */
static __always_inline struct lb_graft *graft_find_quickly(struct packet *p, __u64 hash)
{
	__u32 value = graft_index_get(hash);
	struct lb_graft *g = value < INDEX_VALUES ? graft_of(value >> 1) : NULL;

	if (g && graft_is_hooked(g) && graft_answers(p, &g->leg[(value & 1) ^ 1])) {
		p->entry = value >> 1;
		p->leg = value & 1;
		return g;
	}
	g = graft_find_entry(p);
	if (g && graft_is_hooked(g))
		graft_index_put(graft_index_hash(p), p->entry * 2 + p->leg);
	return g;
}

#endif
