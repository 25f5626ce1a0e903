// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * sk_via: gives the clients of a rule with `listen_via` to its listener (include/lb/via.h). The
 * kernel calls it behind the firewall, before it looks for a listener itself.
 */
#include <linux/bpf.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#include <lb/via.h>

#define VIA_AF_INET6 10

/* A listener of each address, until it is closed. The kernel selects among its reuseport group. */
struct {
	__uint(type, BPF_MAP_TYPE_SOCKHASH);
	__uint(max_entries, LB_VIA_MAX);
	__type(key, struct lb_via_key);
	__type(value, __u64);
} lb_via_socks SEC(".maps");

static __always_inline void via_read(const volatile struct bpf_sk_lookup *ctx,
				     struct lb_via_key *key)
{
	key->port = bpf_htons((__u16)ctx->local_port);
	key->protocol = (__u16)ctx->protocol;
#pragma unroll
	for (int i = 0; i < 4; i++)
		key->addr[i] = ctx->local_ip6[i];
	if (ctx->family != VIA_AF_INET6)
		lb_ip_map(key->addr, ctx->local_ip4);
}

SEC("sk_lookup")
int sk_via(struct bpf_sk_lookup *ctx)
{
	struct lb_via_key key;
	struct bpf_sock *sk;

	via_read(ctx, &key);
	sk = bpf_map_lookup_elem(&lb_via_socks, &key);
	if (!sk)
		return SK_PASS;
	/* This overrules a wide range, and the daemon before this one. */
	bpf_sk_assign(ctx, sk, BPF_SK_LOOKUP_F_REPLACE);
	bpf_sk_release(sk);
	return SK_PASS;
}

char _license[] SEC("license") = "Dual MIT/GPL";
