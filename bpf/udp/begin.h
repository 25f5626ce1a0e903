/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Begins flows from the stocks of include/lb/udp_stock.h. All that can be foreseen is checked
 * before a datagram gets its ticket. If its copy begins no flow all the same, it goes up the stack
 * to the daemon, and the firewall sees that datagram twice.
 */
#ifndef LB_BPF_UDP_BEGIN_H
#define LB_BPF_UDP_BEGIN_H

#include <lb/udp_stock.h>

#include "lib/acl_node.h"
#include "lib/ban.h"
#include "udp/flow.h"
#include "udp/route.h"
#include "udp/ticket.h"

/* How often a copy tries the next turn while other processors take turns. */
#define UDP_TURN_TRIES 8

/* The listening addresses whose flows may begin here, each with the stock of its rule. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, LB_UDP_ADDRESSES);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_udp_address);
	__type(value, struct lb_udp_served);
} lb_udp_served SEC(".maps");

/* The flows that the daemon has prepared, by rule. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_UDP_STOCKS);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_udp_stock);
} lb_udp_stocks SEC(".maps");

/* The search for a prepared entry. */
struct udp_search {
	struct lb_udp_served served;
	__u64 now_ns;
	__u64 entry; /* lb_udp_turn.entry of the turn <head> */
	__u32 head, pad;
};

static __always_inline bool udp_find_stock(const struct udp_packet *p, struct udp_search *s)
{
	const struct lb_udp_address to = {
		{p->key.own[0], p->key.own[1], p->key.own[2], p->key.own[3]}, p->key.own_port, {}};
	const struct lb_udp_served *served = bpf_map_lookup_elem(&lb_udp_served, &to);

	if (!served)
		return false;
	s->served = *served;
	s->now_ns = bpf_ktime_get_ns();
	return true;
}

/* The search of lib/acl.h, in the nodes of the stock. */
static __always_inline bool udp_is_allowed(const struct lb_udp_stock *stock,
					   const struct udp_packet *p)
{
	__u64 high = lb_udp_pair(bpf_ntohl(p->key.peer[0]), bpf_ntohl(p->key.peer[1]));
	__u64 low = lb_udp_pair(bpf_ntohl(p->key.peer[2]), bpf_ntohl(p->key.peer[3]));
	__u32 nodes = p->ipv6 ? stock->v6_nodes : stock->v4_nodes, at = 0, verdict = 1, child;

	for (__u32 level = 0; level < LB_UDP_STOCK_LEVELS && at < nodes; level++) {
		__u64 node = at;

		/* The compiler must not conclude that the verifier needs no bound. */
		asm volatile("" : "+r"(node));
		node %= LB_UDP_STOCK_NODES;
		if (p->ipv6) {
			child = acl_v6_child(&stock->v6[node], high, low);
			verdict = stock->v6[node].verdicts >> (child & 31);
			at = at * (LB_ACL_V6_KEYS + 1) + child + 1;
		} else {
			child = acl_v4_child(&stock->v4[node], (__u32)low);
			verdict = stock->v4[node].verdicts >> (child & 31);
			at = at * (LB_ACL_V4_KEYS + 1) + child + 1;
		}
	}
	return verdict & 1;
}

/*
 * Whether the next turn has an entry for the client of <p>. Sets <head> and <entry> of <s>. Not
 * static: the verifier checks it once.
 */
__noinline int udp_peek(const struct udp_packet *p, struct udp_search *s)
{
	struct lb_udp_stock *stock =
		p && s ? udp_element_of(&lb_udp_stocks, s->served.stock) : NULL;
	struct lb_udp_turn *turn;

	if (!stock || UDP_READ(stock->closed))
		return false;
	s->head = UDP_READ(stock->head);
	turn = &stock->turns[s->head % LB_UDP_STOCK_TURNS];
	/* For S4 the list must be read after the entry. */
	s->entry = UDP_ACQUIRE(turn->entry);
	return s->head != UDP_READ(stock->tail) && s->entry &&
	       s->now_ns < UDP_READ(turn->until_ns) && udp_is_allowed(stock, p) &&
	       !ban_holds(stock->rule, p->key.peer);
}

/*
 * Gives the datagram <p>, which has no flow, a ticket if its copy could begin one. Returns whether
 * it has. Not static: the verifier checks it once.
 */
__noinline int udp_ask_stack(struct __sk_buff *skb, const struct udp_packet *p, __u32 epoch)
{
	struct udp_search s = {};
	struct lb_nat_route route;
	struct lb_udp_flow *f;

	if (!p || skb->tc_index == UDP_ASKED || skb->tc_index == UDP_ADMITTED || skb->gso_size ||
	    skb->vlan_present || !p->key.peer_port || !udp_find_stock(p, &s) || !udp_peek(p, &s))
		return false;
	f = udp_element_of(&lb_udp_flows, (__u32)s.entry);
	__builtin_memset(&route, 0, sizeof(route));
	return f && f->side[0].gate == epoch &&
	       !udp_route(p, skb->ifindex, &f->side[1].key, &route) &&
	       udp_issue_ticket(skb, p, &s.served, s.now_ns);
}

static __always_inline bool udp_take_turn(const struct udp_packet *p, struct udp_search *s)
{
	struct lb_udp_stock *stock = udp_element_of(&lb_udp_stocks, s->served.stock);

	for (int i = 0; stock && i < UDP_TURN_TRIES; i++) {
		bool fits = udp_peek(p, s);
		__u32 was = __sync_val_compare_and_swap(&stock->head, s->head, s->head + fits);

		if (was == s->head)
			return fits;
	}
	return false;
}

/* Puts <to> into the first slot of leg 0 for <p> that has <from>. Not static, as above. */
__noinline int udp_replace_slot(const struct udp_packet *p, __u32 buckets, __u32 from, __u32 to)
{
	struct lb_udp_bucket *b =
		p ? udp_element_of(&lb_udp_index, lb_udp_bucket_of(p->hash, buckets, 0)) : NULL;

	for (__u32 i = 0; b && i < LB_UDP_SLOTS; i++)
		if (UDP_READ(b->slot[i]) == from &&
		    __sync_val_compare_and_swap(&b->slot[i], from, to) == from)
			return true;
	return false;
}

/* Makes the entry of the turn that <s> has taken the flow of <p>, and sets <ret>. */
static __always_inline bool udp_open(const struct udp_packet *p, const struct udp_search *s,
				     __u32 buckets, struct udp_found *ret)
{
	__u32 entry = (__u32)s->entry, slot = lb_udp_tag(p->hash) | entry;
	__u64 prepared = s->entry - entry, claimed = lb_udp_in_stage(prepared, LB_UDP_CLAIMED);
	struct lb_udp_flow *f = udp_element_of(&lb_udp_flows, entry);

	if (!f || __sync_val_compare_and_swap(&f->state, prepared, claimed) != prepared)
		return false;
	f->side[0].key = p->key;
	f->begin_ns = f->side[0].last_ns = s->now_ns;
	*ret = (struct udp_found){lb_udp_in_stage(prepared, LB_UDP_OPEN), entry, 0};
	if (udp_replace_slot(p, buckets, 0, slot) &&
	    __sync_val_compare_and_swap(&f->state, claimed, ret->state) == claimed)
		return true;
	udp_replace_slot(p, buckets, slot, 0);
	__sync_val_compare_and_swap(&f->state, claimed, prepared);
	return false;
}

/*
 * Begins a flow for the stamped copy <p>, unless its client has just got one. Returns whether <ret>
 * has either. Not static: the verifier checks it once.
 */
__noinline int udp_begin(const struct udp_packet *p, __u32 buckets, struct udp_found *ret)
{
	struct lb_udp_depot *common = udp_element_of(&lb_udp_depot, 0);
	struct udp_search s = {};
	__u32 *lock;
	bool found;

	if (!p || !ret || !common || !udp_find_stock(p, &s))
		return false;
	lock = lb_udp_try_lock(common, p->hash);
	if (!lock)
		return false;
	found = udp_find(&p->key, p->hash, buckets, 0, ret) ||
		(udp_take_turn(p, &s) && udp_open(p, &s, buckets, ret));
	lb_udp_unlock(lock);
	return found;
}

#endif
