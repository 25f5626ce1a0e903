/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Where a new flow goes: a local port towards its backend, and an entry in lb_grafts.
 *
 * The key of the packets that come back from the backend is the claim for the port: of two flows
 * that want the same port, the hash table accepts one (BPF_NOEXIST). A port whose last flow has
 * ended is taken over together with its entry.
 */
#ifndef LB_BPF_NAT_OPEN_H
#define LB_BPF_NAT_OPEN_H

#include <lb/admit.h>

#include "graft_rewrite.bpf.h"
#include "nat_select.bpf.h"
#include "nat_syn.bpf.h"

#define TCP_TIME_WAIT 6 /* include/net/tcp_states.h */

#define NAT_PORTS 8 /* ports that are tried for one connection */
/* A handshake that takes longer than this is over: its port and entry may be taken. */
#define NAT_HALF_NS 10000000000ull
/* For this time an ended flow still forwards late packets, unless its port is needed. */
#define NAT_LINGER_NS 1000000000ull

/* What does not fit on a program's stack, one for each CPU. */
struct nat_scratch {
	struct packet p;
	struct lb_graft_leg leg; /* where the flow is to go */
	struct {                 /* what nat_aim() has found beside <leg> */
		__u32 turn, source, mtu;
	} aim;
	struct { /* from the ticket */
		__u32 rule, backend, load;
	} stamp;
	struct lb_nat_way way; /* to the client */
	struct nat_options o;
	struct lb_nat_client_key client; /* with <rated> */
	bool rated;                      /* the client needs a token */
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

static __always_inline const __u32 *nat_find(bool ipv6, const union nat_key *key)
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

/* Deletes the key of packets that leave like <out>, if it still leads to <index>. */
static __always_inline void nat_unhook(const struct lb_graft_leg *out, bool ipv6, __u32 index)
{
	union nat_key key;
	const __u32 *found;

	nat_key_of(out, ipv6, &key);
	found = nat_find(ipv6, &key);
	if (!found || *found != index)
		return;
	if (ipv6)
		bpf_map_delete_elem(&lb_graft_v6, &key.v6);
	else
		bpf_map_delete_elem(&lb_graft_v4, &key.v4);
}

/* --- pairs ------------------------------------------------------------------------------------ */

static __always_inline void nat_set_stage(struct lb_graft *g, __u32 stage)
{
	*(volatile __u32 *)&g->stage = stage;
}

/*
 * Whether the flow of a pair is over and may be taken away: it has ended, or its client never
 * completed the handshake. It may have begun after <now>, while a sweep was running.
 */
static __always_inline bool nat_is_over(const struct lb_graft *g, const struct lb_nat_side *s,
					__u32 stage, __u64 now)
{
	if (stage == LB_GRAFT_FULL && graft_has_ended(g))
		return true;
	return (stage == LB_GRAFT_OPENING || (stage == LB_GRAFT_FULL && s->live & LB_NAT_HALF)) &&
	       (__s64)(now - g->accept_ns) > (__s64)NAT_HALF_NS;
}

/*
 * Takes the pair of a flow that is over. True: the caller alone has it now, in stage
 * LB_GRAFT_TAKEN, and everything that it owed is paid.
 */
static __always_inline bool nat_take_over(struct lb_graft *g, struct lb_nat_side *s, __u32 pair,
					  __u64 now)
{
	__u32 stage = *(volatile __u32 *)&g->stage;

	if (g->counted != LB_GRAFT_BY_PROGRAM || !nat_is_over(g, s, stage, now) ||
	    __sync_val_compare_and_swap(&g->stage, stage, LB_GRAFT_TAKEN) != stage)
		return false;
	/* The daemon takes the flow over at this moment: see lb/nat.h. */
	if (*(volatile __u8 *)&g->counted != LB_GRAFT_BY_PROGRAM) {
		nat_set_stage(g, stage);
		return false;
	}
	if (s->live & LB_NAT_HALF) {
		nat_settle(s, LB_NAT_RECORD);
		nat_count(LB_NAT_COUNT_ABANDONED);
		nat_tell_closed(pair);
	}
	nat_leave_place(s);
	nat_record(g, s);
	return true;
}

static __always_inline void nat_free_pair(struct lb_graft *g, __u32 pair)
{
	nat_set_stage(g, LB_GRAFT_FREE);
	bpf_map_push_elem(&lb_nat_free, &pair, 0);
}

/* --- the port --------------------------------------------------------------------------------- */

/*
 * Fills in r->leg, where packets of leg 0 go from now on: to backend <b>, from one of its own
 * addresses and the next port of that address.
 */
static __always_inline bool nat_aim(struct nat_scratch *r, const struct lb_nat_config *c,
				    struct lb_nat_backend *b)
{
	__u32 turn = __sync_fetch_and_add(&b->cursor, 1);
	__u32 ports = (__u32)c->port_max - c->port_min + 1, sources = b->source_count;
	struct lb_graft_leg *leg = &r->leg;
	const struct lb_nat_source *from;

	if (!sources || !ports)
		return false;
	r->aim.turn = turn;
	r->aim.source = lb_nat_source_of(turn, sources);
	from = &b->source[r->aim.source & (LB_NAT_SOURCES_MAX - 1)];
	if (from->closed)
		return false;
	for (int i = 0; i < 4; i++) {
		leg->saddr[i] = from->addr[i];
		leg->daddr[i] = b->addr[i];
	}
	leg->dport = b->port;
	leg->sport = bpf_htons(lb_nat_port_of(turn, sources, c->port_min, ports));
	leg->ifindex = from->ifindex;
	leg->flags = (leg->flags & ~LB_GRAFT_HOP_MASK) | from->hop << LB_GRAFT_HOP_SHIFT;
	r->aim.mtu = from->mtu;
	return true;
}

/*
 * Whether the IPv4 backend of <leg> is on this host, does not listen, and would not say so. Our
 * packets reach it by a route over lo. For an address of another interface that route is not
 * RTN_LOCAL, so tcp_v4_send_reset() sends nothing. Not static: the verifier checks it once.
 */
__noinline int nat_refuses_silently(struct __sk_buff *skb, const struct lb_graft_leg *leg)
{
	struct lb_graft_v4 key;
	struct bpf_sock *sk;

	if (!leg || leg->ifindex || bpf_ntohl(leg->daddr[0]) >> 24 == IN_LOOPBACKNET)
		return false;
	key = (struct lb_graft_v4){leg->saddr[0], leg->daddr[0], leg->sport, leg->dport};
	sk = bpf_skc_lookup_tcp(skb, (struct bpf_sock_tuple *)&key, sizeof(key),
				BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return true;
	bpf_sk_release(sk);
	return false;
}

#endif
