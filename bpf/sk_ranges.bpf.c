// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * sk_ranges: gives the clients of a wide range of ports to its listener (include/lb/ranges.h). The
 * kernel calls it when it looks for a packet's socket, so behind the firewall. The program must
 * never drop a packet, nor take one that any socket would get without it.
 */
#include <lb/ranges.h>

#include "ranges/service.h"

/* The wide ranges of a configuration. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_RANGES_MAX);
	__type(key, __u32);
	__type(value, struct lb_range);
} lb_ranges SEC(".maps");

/* A listener of each range. The kernel selects among those that share its address. */
struct {
	__uint(type, BPF_MAP_TYPE_SOCKMAP);
	__uint(max_entries, LB_RANGES_MAX);
	__type(key, __u32);
	__type(value, __u64);
} lb_range_socks SEC(".maps");

/* The ports of backends that lie inside a range. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, LB_RANGE_GAPS_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_range_gap);
	__type(value, __u8);
} lb_range_gaps SEC(".maps");

struct ranges_search {
	struct owner_packet p;
	__u32 found;
};

static __always_inline void ranges_read(const volatile struct bpf_sk_lookup *ctx,
					struct owner_packet *p)
{
	p->protocol = (__u8)ctx->protocol;
	p->port = (__u16)ctx->local_port;
	p->peer_port = ctx->remote_port;
	p->ipv6 = ctx->family == OWNER_AF_INET6;
#pragma unroll
	for (int i = 0; i < 4; i++)
		p->own[i] = ctx->local_ip6[i];
	if (!p->ipv6)
		lb_ip_map(p->own, ctx->local_ip4);
}

static long ranges_step(__u32 index, void *search)
{
	const struct lb_range *r = bpf_map_lookup_elem(&lb_ranges, &index);
	struct ranges_search *s = search;

	if (!r || !r->protocol)
		return 1;
	if (s->p.port < r->port_min || s->p.port > r->port_max || s->p.protocol != r->protocol ||
	    s->p.ipv6 != r->ipv6 || (!r->any && !owner_is_same(r->addr, s->p.own)))
		return 0;
	s->found = index;
	return 1;
}

/* Whether the packet is for something else on this host. <ours> is the range's listener. */
static __always_inline bool ranges_is_foreign(const struct owner_packet *p, struct bpf_sock *ours)
{
	struct lb_range_gap at = {.port = p->port, .protocol = p->protocol};
	const struct sock *owner;

	__builtin_memcpy(at.addr, p->own, sizeof(at.addr));
	if (bpf_map_lookup_elem(&lb_range_gaps, &at))
		return true;
	owner = owner_find(p, ours);
	if (p->protocol != IPPROTO_UDP)
		return owner;
	if (owner)
		service_note(&at, owner);
	return owner || service_may_return(&at);
}

SEC("sk_lookup")
int sk_ranges(struct bpf_sk_lookup *ctx)
{
	struct ranges_search s = {.found = LB_RANGES_MAX};
	struct bpf_sock *sk;

	ranges_read(ctx, &s.p);
	bpf_loop(LB_RANGES_MAX, ranges_step, &s, 0);
	sk = bpf_map_lookup_elem(&lb_range_socks, &s.found);
	if (!sk)
		return SK_PASS;
	/* bpf_sk_assign() fails if an earlier program has selected a socket. */
	if ((!sk->bound_dev_if || sk->bound_dev_if == ctx->ingress_ifindex) &&
	    !ranges_is_foreign(&s.p, sk))
		bpf_sk_assign(ctx, sk, 0);
	bpf_sk_release(sk);
	return SK_PASS;
}

char _license[] SEC("license") = "Dual MIT/GPL";
