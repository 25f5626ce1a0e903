/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Questions about the connections of a client that has no flow yet: for a SYN, and the daemon's. */
#ifndef LB_BPF_NAT_CONNS_ASK_H
#define LB_BPF_NAT_CONNS_ASK_H

#include "nat/conns.h"
#include "nat/scratch.h"

/*
 * Whether the client of the SYN in <p> may begin a handshake at the rule <index>. Nothing is
 * counted yet. Not static: the verifier checks it once.
 */
__noinline int nat_conns_has_room(const struct packet *p, __u32 index)
{
	const volatile struct lb_nat_conns_rule *rule = nat_conns_rule_of(index);
	struct lb_nat_conns_key key;
	lb_mapped_ip addr;
	__u64 word;

	if (!p || !rule)
		return true;
	nat_map_address(p, true, addr);
	lb_nat_conns_key_of(index, addr, &key);
	word = nat_conns_read(&key);
	return !rule->spilled && lb_nat_conns_open(word) + lb_nat_conns_half(word) <
					 nat_conns_max(&key, NAT_CONNS_BEGIN);
}

static __always_inline bool nat_conns_inherit(const struct lb_nat_conns_ask *ask)
{
	struct lb_nat_conns_mark *mark = nat_mark_of(ask->entry);

	return mark && mark->key.rule == ask->key.rule &&
	       __sync_val_compare_and_swap(&mark->added, LB_NAT_CONNS_OPEN, 0) == LB_NAT_CONNS_OPEN;
}

/*
 * Answers the struct lb_nat_conns_ask behind the frame's Ethernet header. It is a TC program,
 * because the kernel runs those without preemption: other CPUs wait while it deletes an entry.
 */
SEC("tc")
int tc_nat_conns(struct __sk_buff *skb)
{
	struct lb_nat_conns_ask ask;
	__u64 amount;

	if (bpf_skb_load_bytes(skb, ETH_HLEN, &ask, sizeof(ask)))
		return LB_NAT_CONNS_NO_ROOM;
	amount = (__u64)ask.count * LB_NAT_CONNS_OPEN;
	if (ask.what == LB_NAT_CONNS_ADD)
		return nat_conns_add(&ask.key, amount, ask.max);
	if (ask.what == LB_NAT_CONNS_INHERIT && !nat_conns_inherit(&ask))
		return LB_NAT_CONNS_REFUSED;
	if (ask.what == LB_NAT_CONNS_REMOVE)
		nat_conns_subtract(&ask.key, amount);
	if (ask.what == LB_NAT_CONNS_PAY)
		nat_conns_pay(ask.entry);
	return (int)lb_nat_conns_open(nat_conns_read(&ask.key));
}

#endif
