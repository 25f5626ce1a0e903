/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Counts the connections of each client: see include/lb/nat_conns.h. */
#ifndef LB_BPF_NAT_CONNS_H
#define LB_BPF_NAT_CONNS_H

#include <linux/errno.h>

#include <lb/hash.h>
#include <lb/nat_conns.h>

#include "nat/maps.h"
#include "nat/quota.h"

/* Each failed attempt means that another CPU has changed the word, or is deleting its entry. */
#define NAT_CONNS_ATTEMPTS 4096

/* For the structs without a name, see CHUNKS_TYPES. */
struct nat_conns_table {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(
		key, struct { struct lb_nat_conns_key key; });
	__type(
		value, struct { struct lb_nat_conns conns; });
};

/* Holds the table of clients. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, 1);
	__type(key, __u32);
	__array(values, struct nat_conns_table);
} lb_nat_conns SEC(".maps");

struct nat_marks_table {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_INNER_MAP);
	CHUNKS_TYPES(struct lb_nat_conns_mark);
};

/* Holds the marks of the flows, by entry. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, 1);
	__type(key, __u32);
	__array(values, struct nat_marks_table);
} lb_nat_marks SEC(".maps");

/* Each rule's limit for one client. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_NAT_RULES_MAX);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_nat_conns_rule);
} lb_nat_conn_max SEC(".maps");

/* --- the tables ------------------------------------------------------------------------------- */

static __always_inline void *nat_conns_table(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_nat_conns, &zero);
}

static __always_inline struct lb_nat_conns_mark *nat_mark_of(__u32 entry)
{
	__u32 key = 0;
	void *marks = bpf_map_lookup_elem(&lb_nat_marks, &key);

	key = entry;
	return marks ? bpf_map_lookup_elem(marks, &key) : NULL;
}

/* NULL: the rule <index> has no limit for its clients. */
static __always_inline const volatile struct lb_nat_conns_rule *nat_conns_rule_of(__u32 index)
{
	const volatile struct lb_nat_conns_rule *rule =
		bpf_map_lookup_elem(&lb_nat_conn_max, &index);

	return rule && rule->limit ? rule : NULL;
}

/* The word of a client without connections. */
static __always_inline __u64 nat_conns_tag(const struct lb_nat_conns_key *key)
{
	__u64 hash = lb_hash_mix(((__u64)key->net[0] << 32 | key->net[1]) + key->rule);

	return (hash | 1) * LB_NAT_CONNS_TAG;
}

static __always_inline __u64 nat_conns_read(const struct lb_nat_conns_key *key)
{
	void *table = nat_conns_table();
	const struct lb_nat_conns *c = table ? bpf_map_lookup_elem(table, key) : NULL;

	return c ? *(volatile __u64 *)&c->word : 0;
}

/* --- a client's word -------------------------------------------------------------------------- */

struct nat_conns_change {
	struct lb_nat_conns_key key;
	int answer;
	__u64 amount; /* with LB_NAT_CONNS_HALF, other handshakes count against <max> too */
	__u32 max;
};

static long nat_conns_attempt(__u32 n, void *ctx)
{
	struct nat_conns_change *change = ctx;
	void *table = nat_conns_table();
	__u64 tag = nat_conns_tag(&change->key), old, word;
	struct lb_nat_conns *c;
	long err;

	change->answer = LB_NAT_CONNS_NO_ROOM;
	if (!table)
		return 1;
	c = bpf_map_lookup_elem(table, &change->key);
	old = c ? *(volatile __u64 *)&c->word : tag;
	if ((old ^ tag) >= LB_NAT_CONNS_TAG)
		return 0;
	word = old + change->amount;
	if (change->amount == LB_NAT_CONNS_HALF
		    ? lb_nat_conns_half(old) == LB_NAT_CONNS_HALF_MAX ||
			      lb_nat_conns_open(word) + lb_nat_conns_half(word) > change->max
		    : lb_nat_conns_open(word) > change->max) {
		change->answer = LB_NAT_CONNS_REFUSED;
		return 1;
	}
	if (c && __sync_val_compare_and_swap(&c->word, old, word) != old)
		return 0;
	err = c ? 0 : bpf_map_update_elem(table, &change->key, &word, BPF_NOEXIST);
	if (!err)
		change->answer = (int)lb_nat_conns_open(word);
	return (int)err != -EEXIST;
}

/*
 * Adds <amount> to the word of <key>, unless the client would have more than <max> connections.
 * Returns an answer like tc_nat_conns. Not static: the verifier checks it once.
 */
__noinline int nat_conns_add(const struct lb_nat_conns_key *key, __u64 amount, __u32 max)
{
	struct nat_conns_change change = {
		.answer = LB_NAT_CONNS_NO_ROOM, .amount = amount, .max = max};

	if (!key)
		return LB_NAT_CONNS_NO_ROOM;
	change.key = *key;
	bpf_loop(NAT_CONNS_ATTEMPTS, nat_conns_attempt, &change, 0);
	return change.answer;
}

/* Takes back what the caller has added. The entry goes with the client's last connection. */
static __always_inline void nat_conns_subtract(const struct lb_nat_conns_key *key, __u64 amount)
{
	void *table = nat_conns_table();
	struct lb_nat_conns *c = table ? bpf_map_lookup_elem(table, key) : NULL;
	__u64 word;

	if (!c)
		return;
	word = __sync_fetch_and_add(&c->word, -amount) - amount;
	if (word % LB_NAT_CONNS_TAG || __sync_val_compare_and_swap(&c->word, word, 0) != word)
		return;
	/* The bucket's lock may be busy. The entry then waits for the client's next connection. */
	if (bpf_map_delete_elem(table, key))
		*(volatile __u64 *)&c->word = word;
}

/* --- flows ------------------------------------------------------------------------------------ */

/*
 * Takes back what the flow in <entry> has added. It is inlined and has its key in a map, because
 * nat_pay() is at the end of the deepest chain of calls.
 */
static __always_inline void nat_conns_pay(__u32 entry)
{
	struct lb_nat_conns_mark *mark = nat_mark_of(entry);
	__u32 added = mark && mark->added ? __sync_fetch_and_and(&mark->added, 0) : 0;

	if (added)
		nat_conns_subtract(&mark->key, added);
}

/* How a flow is counted for its client. */
enum nat_conns_step {
	NAT_CONNS_BEGIN,    /* its handshake begins */
	NAT_CONNS_COMPLETE, /* its client completes the handshake */
	NAT_CONNS_RESUME,   /* what looked like its end was forged, so no limit refuses it */
};

/*
 * The connections that the client <key> may have after <step>. Not static: the verifier checks it
 * once.
 */
__noinline __u32 nat_conns_max(const struct lb_nat_conns_key *key, __u32 step)
{
	const volatile struct lb_nat_conns_rule *conns = key ? nat_conns_rule_of(key->rule) : NULL;
	const struct lb_nat_rule *rule = key ? nat_rule_of(key->rule) : NULL;
	__u32 limit = conns ? conns->limit : 0;
	const volatile struct lb_quota *quota;
	lb_mapped_ip addr;

	if (!rule || !limit || step == NAT_CONNS_RESUME)
		return LB_NAT_CONNS_OPEN_MAX;
	if (!(rule->flags & LB_NAT_RULE_SHARED_SLOTS))
		return limit;
	lb_nat_conns_address_of(key, addr);
	quota = nat_quota_of(rule, LB_SHARE_CLIENT_CONNECTIONS, addr);
	if (quota)
		return quota->slots;
	return limit / nat_nodes() / (step == NAT_CONNS_BEGIN ? 2 : 1);
}

static __always_inline void nat_conns_key_of_flow(const struct lb_graft *g, __u32 rule,
						  struct lb_nat_conns_key *ret)
{
	const struct lb_graft_leg *back = &g->leg[1];
	lb_mapped_ip addr;

	for (int i = 0; i < 4; i++)
		addr[i] = back->daddr[i];
	if (!(back->fixed & LB_GRAFT_IPV6))
		lb_ip_map(addr, back->daddr[0]);
	lb_nat_conns_key_of(rule, addr, ret);
}

/*
 * Counts the flow in <entry> for its client. <step> is an enum nat_conns_step. False: the flow
 * must end instead. A flow that began before the limit may go on without a mark, until the
 * daemon takes it over. Not static: the verifier checks it once.
 */
__noinline int nat_conns_count(__u32 entry, __u32 step)
{
	__u32 added = step == NAT_CONNS_BEGIN ? LB_NAT_CONNS_HALF : LB_NAT_CONNS_OPEN, before;
	const struct lb_nat_side *s = nat_side_of(entry);
	struct lb_nat_conns_mark *mark = nat_mark_of(entry);
	const volatile struct lb_nat_conns_rule *rule;
	const struct lb_graft *g = graft_of(entry);
	int answer;

	rule = s ? nat_conns_rule_of(s->rule) : NULL;
	if (!rule || !g || rule->name_hash != g->rule_hash)
		return true;
	if (!mark)
		return step != NAT_CONNS_BEGIN;
	before = mark->added;
	if (before == added)
		return true;
	if (!before)
		nat_conns_key_of_flow(g, s->rule, &mark->key);
	answer = nat_conns_add(&mark->key, added - before, nat_conns_max(&mark->key, step));
	if (answer < 0)
		return answer == LB_NAT_CONNS_NO_ROOM && step != NAT_CONNS_BEGIN;
	/* The addition is a full barrier: see SPILLING and CLUSTER. */
	__sync_fetch_and_add(&mark->added, added - before);
	if (before || !rule->spilled)
		return (__u32)answer <= nat_conns_max(&mark->key, step);
	nat_conns_pay(entry);
	return step != NAT_CONNS_BEGIN;
}

/* As nat_conns_count(). A rule without a limit costs one look-up in an array. */
static __always_inline bool nat_conns_allow(const struct lb_nat_side *s, __u32 entry, __u32 step)
{
	return !nat_conns_rule_of(s->rule) || nat_conns_count(entry, step);
}

#endif
