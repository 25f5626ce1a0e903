/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The keys of flows in lb_graft_v4 and lb_graft_v6: how they are found, added and deleted. */
#ifndef LB_BPF_GRAFT_KEY_H
#define LB_BPF_GRAFT_KEY_H

#include "graft/maps.h"
#include "graft/packet.h"

/* Finds the entry and the leg that a packet belongs to. NULL: the packet belongs to no graft. */
static __always_inline struct lb_graft *graft_find_entry(struct packet *p)
{
	const __u32 *index;

	if (p->ipv6) {
		struct lb_graft_v6 key = {.sport = p->f.th.source, .dport = p->f.th.dest};

		__builtin_memcpy(key.saddr, &p->f.ip6.saddr, 16);
		__builtin_memcpy(key.daddr, &p->f.ip6.daddr, 16);
		index = bpf_map_lookup_elem(&lb_graft_v6, &key);
		/* Keeps clang from merging both look-ups: the kernel inlines a look-up only when
		 * it is in one known table. */
		asm volatile("");
	} else {
		struct lb_graft_v4 key = {p->f.ip4.saddr, p->f.ip4.daddr, p->f.th.source,
					  p->f.th.dest};

		index = bpf_map_lookup_elem(&lb_graft_v4, &key);
	}
	if (index)
		p->entry = *index >> 1;
	return graft_entry_of(index, &p->leg);
}

union graft_key {
	struct lb_graft_v4 v4;
	struct lb_graft_v6 v6;
};

static __always_inline void graft_key_of_packet(const struct packet *p, union graft_key *key)
{
	if (!p->ipv6) {
		key->v4 = (struct lb_graft_v4){p->f.ip4.saddr, p->f.ip4.daddr, p->f.th.source,
					       p->f.th.dest};
		return;
	}
	__builtin_memcpy(key->v6.saddr, &p->f.ip6.saddr, 16);
	__builtin_memcpy(key->v6.daddr, &p->f.ip6.daddr, 16);
	key->v6.sport = p->f.th.source;
	key->v6.dport = p->f.th.dest;
}

/* The key of the answers to <p>. */
static __always_inline void graft_key_of_answers_to(const struct packet *p, union graft_key *key)
{
	if (!p->ipv6) {
		key->v4 = (struct lb_graft_v4){p->f.ip4.daddr, p->f.ip4.saddr, p->f.th.dest,
					       p->f.th.source};
		return;
	}
	__builtin_memcpy(key->v6.saddr, &p->f.ip6.daddr, 16);
	__builtin_memcpy(key->v6.daddr, &p->f.ip6.saddr, 16);
	key->v6.sport = p->f.th.dest;
	key->v6.dport = p->f.th.source;
}

/* The key of packets that leave like <out>, if they arrive at this host. */
static __always_inline void graft_key_of_leg(const struct lb_graft_leg *out, bool ipv6,
					     union graft_key *key)
{
	/* A leg begins like a key of IPv6. */
	if (ipv6)
		key->v6 = *(const struct lb_graft_v6 *)out;
	else
		key->v4 =
			(struct lb_graft_v4){out->saddr[0], out->daddr[0], out->sport, out->dport};
}

/* The key of the answers to packets that leave like <out>. */
static __always_inline void graft_key_of_answers(const struct lb_graft_leg *out, bool ipv6,
						 union graft_key *key)
{
	if (!ipv6) {
		key->v4 =
			(struct lb_graft_v4){out->daddr[0], out->saddr[0], out->dport, out->sport};
		return;
	}
	for (int i = 0; i < 4; i++) {
		key->v6.saddr[i] = out->daddr[i];
		key->v6.daddr[i] = out->saddr[i];
	}
	key->v6.sport = out->dport;
	key->v6.dport = out->sport;
}

static __always_inline __u32 *graft_key_find(bool ipv6, const union graft_key *key)
{
	if (ipv6)
		return bpf_map_lookup_elem(&lb_graft_v6, &key->v6);
	return bpf_map_lookup_elem(&lb_graft_v4, &key->v4);
}

static __always_inline long graft_key_add(bool ipv6, const union graft_key *key, __u32 index,
					  __u64 flags)
{
	if (ipv6)
		return bpf_map_update_elem(&lb_graft_v6, &key->v6, &index, flags);
	return bpf_map_update_elem(&lb_graft_v4, &key->v4, &index, flags);
}

static __always_inline long graft_key_delete(bool ipv6, const union graft_key *key)
{
	if (ipv6)
		return bpf_map_delete_elem(&lb_graft_v6, &key->v6);
	return bpf_map_delete_elem(&lb_graft_v4, &key->v4);
}

/* Deletes both keys: from now on packets with these addresses belong to a new connection. */
static __always_inline void graft_forget(const struct packet *p, const struct lb_graft_leg *leg)
{
	union graft_key key;
	bool ipv6 = p->ipv6;

	graft_key_of_packet(p, &key);
	graft_key_delete(ipv6, &key);
	graft_key_of_answers(leg, ipv6, &key);
	graft_key_delete(ipv6, &key);
}

#endif
