/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* What the programs of tc_nat work on while a flow opens: their scratch, and the keys of flows. */
#ifndef LB_BPF_NAT_OPEN_H
#define LB_BPF_NAT_OPEN_H

#include <lb/admit.h>

#include "graft_rewrite.bpf.h"
#include "nat_select.bpf.h"
#include "nat_syn.bpf.h"

#define TCP_TIME_WAIT 6 /* include/net/tcp_states.h */

/* What does not fit on a program's stack, one for each CPU. */
struct nat_scratch {
	struct packet p;
	struct lb_graft_leg leg; /* where the flow is to go */
	struct {                 /* a search for a port: see nat_port.bpf.h */
		__u64 now;
		__u32 backend, pair, mss; /* what it is for; <mss> has to fit on the way */
		__u32 turn, source, mtu;  /* what it has found beside <leg> */
		__u32 unfit;              /* sources in a row that were of no use */
	} aim;
	struct { /* from the ticket */
		__u32 rule, backend, load;
	} stamp;
	struct lb_nat_way way; /* to the client */
	struct nat_options o;
	struct lb_nat_client_key client; /* with <rated> */
	bool rated;                      /* the client needs a token */
	bool locked;                     /* the program holds LB_NAT_BUSY of p.pair */
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct nat_scratch);
} lb_nat_scratch SEC(".maps");

/* The scratch as the program before this one has left it. */
static __always_inline struct nat_scratch *nat_scratch_of(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_nat_scratch, &zero);
}

static __always_inline struct nat_scratch *nat_scratch_new(void)
{
	struct nat_scratch *r = nat_scratch_of();

	if (r)
		__builtin_memset(r, 0, sizeof(*r));
	return r;
}

/* --- keys ------------------------------------------------------------------------------------- */

/* Writes an address of the packet as four words, IPv4 mapped. */
static __always_inline void nat_map_address(const struct packet *p, bool client, __be32 ret[4])
{
	if (p->ipv6) {
		const __be32 *from =
			client ? p->f.ip6.saddr.in6_u.u6_addr32 : p->f.ip6.daddr.in6_u.u6_addr32;

		for (int i = 0; i < 4; i++)
			ret[i] = from[i];
		return;
	}
	ret[0] = ret[1] = 0;
	ret[2] = bpf_htonl(0xffff);
	ret[3] = client ? p->f.ip4.saddr : p->f.ip4.daddr;
}

union nat_key {
	struct lb_graft_v4 v4;
	struct lb_graft_v6 v6;
};

/* The key of packets that arrive on leg <leg> of <g>: what leaves there, turned round. */
static __always_inline void nat_key_of(const struct lb_graft_leg *out, bool ipv6,
				       union nat_key *key)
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

static __always_inline __u32 *nat_find(bool ipv6, const union nat_key *key)
{
	if (ipv6)
		return bpf_map_lookup_elem(&lb_graft_v6, &key->v6);
	return bpf_map_lookup_elem(&lb_graft_v4, &key->v4);
}

/* Whether a socket of this host, other than a listener, gets packets with <key>. */
static __always_inline bool nat_has_socket(struct __sk_buff *skb, bool ipv6, union nat_key *key)
{
	struct bpf_sock *sk;
	bool known;

	/* The members of <key> have the order of those of struct bpf_sock_tuple. */
	if (ipv6)
		sk = bpf_skc_lookup_tcp(skb, (struct bpf_sock_tuple *)&key->v6, sizeof(key->v6),
					BPF_F_CURRENT_NETNS, 0);
	else
		sk = bpf_skc_lookup_tcp(skb, (struct bpf_sock_tuple *)&key->v4, sizeof(key->v4),
					BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return false;
	known = sk->state != LB_TCP_LISTEN && sk->state != TCP_TIME_WAIT;
	bpf_sk_release(sk);
	return known;
}

static __always_inline long nat_add(bool ipv6, const union nat_key *key, __u32 index, __u64 flags)
{
	if (ipv6)
		return bpf_map_update_elem(&lb_graft_v6, &key->v6, &index, flags);
	return bpf_map_update_elem(&lb_graft_v4, &key->v4, &index, flags);
}

/*
 * Deletes the key of packets that leave like <out>, if it still leads to <index>. Not static, so
 * that the key is not on the stack of its callers.
 */
__noinline int nat_unhook(const struct lb_graft_leg *out, __u32 index)
{
	bool ipv6 = out && out->fixed & LB_GRAFT_IPV6;
	union nat_key key;
	const __u32 *found;

	if (!out)
		return 0;
	nat_key_of(out, ipv6, &key);
	found = nat_find(ipv6, &key);
	if (!found || *found != index)
		return 0;
	if (ipv6)
		return (int)bpf_map_delete_elem(&lb_graft_v6, &key.v6);
	return (int)bpf_map_delete_elem(&lb_graft_v4, &key.v4);
}

#endif
