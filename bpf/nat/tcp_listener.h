/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * SYNs that are left to the listener. The programs remember such a SYN, because its repetitions
 * have to go the same way: the listener's answer, also one with a SYN cookie, may be on its way.
 * They also leave a note for the daemon: see HANDED in include/lb/nat.h.
 */
#ifndef LB_BPF_NAT_TCP_LISTENER_H
#define LB_BPF_NAT_TCP_LISTENER_H

#include "nat/scratch.h"
#include "nat/select.h"

/* The repetitions of a SYN that was left to the listener are recognised for so long. */
#define NAT_UP_NS 10000000000ull

/* Why the listener got a client, and which backends it has tried. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct lb_nat_listener); /* the client */
	__type(value, struct lb_nat_handed);
} lb_nat_handed SEC(".maps");

/* What tells a SYN and its repetitions from all others. */
struct nat_syn_id {
	lb_mapped_ip client, own;
	lb_port client_port, own_port;
	__be32 seq;
};

static __always_inline void nat_id_of(const struct packet *p, struct nat_syn_id *ret)
{
	nat_map_address(p, true, ret->client);
	nat_map_address(p, false, ret->own);
	ret->client_port = p->f.th.source;
	ret->own_port = p->f.th.dest;
	ret->seq = p->f.th.seq;
}

static __always_inline __u64 nat_hash_id(const struct nat_syn_id *id)
{
	__u64 high = (__u64)id->client[0] << 32 | id->client[1];
	__u64 low = (__u64)id->client[2] << 32 | id->client[3];

	return lb_hash_mix(lb_hash_mix(high) ^ low) ^ ((__u64)id->seq << 16 | id->client_port);
}

static __always_inline bool nat_was_left(const struct nat_syn_id *id, __u64 now)
{
	__u64 hash = nat_hash_id(id);
	const __u64 *when = bpf_map_lookup_elem(&lb_nat_up, &hash);

	return when && *when + NAT_UP_NS > now;
}

/*
 * Leaves a SYN to the listener. <why> is the counter of the reason. <backend> is the one whose turn
 * the SYN has taken, or NAT_NO_BACKEND. <entry> is the flow whose failed tries the daemon is to go
 * on from, or NAT_NO_ENTRY. Not static: the verifier checks it once.
 */
__noinline int nat_leave(const struct nat_syn_id *id, __u32 rule, __u32 why, __u32 backend,
			 __u32 entry)
{
	const struct lb_nat_side *s = nat_side_of(entry);
	struct lb_nat_handed handed = {.ns = bpf_ktime_get_ns(),
				       .rule = rule,
				       .backend = (__u16)backend,
				       .why = (__u16)why};
	struct lb_nat_listener client = {};
	__u64 hash;

	if (!id)
		return 0;
	nat_count(why);
	hash = nat_hash_id(id);
	bpf_map_update_elem(&lb_nat_up, &hash, &handed.ns, BPF_ANY);
	__builtin_memcpy(client.addr, id->client, sizeof(client.addr));
	client.port = id->client_port;
	if (s) {
		handed.failed = s->failed;
		handed.waited_ns = handed.ns - s->sent_ns;
	}
	bpf_map_update_elem(&lb_nat_handed, &client, &handed, BPF_ANY);
	return 0;
}

/* nat_leave() for the SYN in <p>. Not static, so that the verifier checks it once. */
__noinline int nat_leave_packet(const struct packet *p, __u32 rule, __u32 why, __u32 backend,
				__u32 entry)
{
	struct nat_syn_id id;

	if (!p)
		return 0;
	nat_id_of(p, &id);
	return nat_leave(&id, rule, why, backend, entry);
}

#endif
