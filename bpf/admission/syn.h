/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * What the XDP and the TC program do with a SYN: they find its rule, check its client and count the
 * verdict. See include/lb/admit.h. The programs must never drop a packet that is not for a rule, or
 * whose daemon no longer runs.
 */
#ifndef LB_BPF_ADMISSION_SYN_H
#define LB_BPF_ADMISSION_SYN_H

#include "admission/notes.h"
#include "admission/rate.h"
#include "admission/reset.h"
#include "lib/acl.h"
#include "lib/ban.h"
#include "lib/chunks.h"
#include "lib/parse.h"

/* The rule that listens on an address and port. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, LB_ADMIT_LISTENERS_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_admit_listener);
	__type(value, __u32); /* rule */
} lb_listeners SEC(".maps");

/* Which limits each rule has. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_ADMIT_RULES_MAX);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_admit_rule);
} lb_admit_rules SEC(".maps");

struct lb_admit_count {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_ADMIT_CHUNK_ENTRIES);
	CHUNKS_TYPES(struct lb_admit_counts);
};

/* The SYNs of each rule at each hook, by verdict. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, LB_ADMIT_CHUNKS_MAX);
	__type(key, __u32); /* rule / LB_ADMIT_CHUNK_RULES */
	__array(values, struct lb_admit_count);
} lb_admit_chunks SEC(".maps");

/* Which daemon the tables belong to, and until when they count. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_admit_meta);
} lb_admit_meta SEC(".maps");

/* The MAC address of each interface. Only xdp_admit reads it. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_ADMIT_IFACES_MAX);
	__type(key, __u32); /* interface % LB_ADMIT_IFACES_MAX */
	__type(value, struct lb_admit_card);
} lb_admit_cards SEC(".maps");

#define VLANS_MAX 2

/* A VLAN tag. It follows the MAC addresses or another tag. */
struct tag {
	__be16 tci, type;
};

/* The fields of a SYN that admission needs. IPv4 addresses are mapped (::ffff:a.b.c.d). */
struct syn {
	__be32 saddr[4], daddr[4];
	struct reset_cause reset; /* its ip_at is 0 if the SYN cannot be answered */
};

/*
 * <granted> is the number of bytes from <pos> on that belong to the packet according to its IP
 * header.
 */
static __always_inline int admit_parse_tcp(const __u8 *pos, const __u8 *end, __s32 granted,
					   struct syn *s)
{
	const struct tcphdr *th = (const struct tcphdr *)pos;

	if (granted < (__s32)sizeof(*th))
		return PARSED_OTHER;
	if ((const __u8 *)(th + 1) > end)
		return PARSED_SHORT;
	if (!th->syn || th->ack || th->rst)
		return PARSED_OTHER;
	s->reset.sport = th->source;
	s->reset.dport = th->dest;
	s->reset.acknowledges = false;
	s->reset.seq = th->seq;
	s->reset.check = th->check;
	return PARSED_SYN;
}

static __always_inline int admit_parse_syn_ipv4(const __u8 *pos, const __u8 *end, struct syn *s)
{
	const struct iphdr *ip = (const struct iphdr *)pos;
	__u32 len;

	if ((const __u8 *)(ip + 1) > end)
		return PARSED_SHORT;
	if (parse_ipv4(ip, &len) != PARSED_TCP)
		return PARSED_OTHER;
	lb_ip_map(s->saddr, ip->saddr);
	lb_ip_map(s->daddr, ip->daddr);
	s->reset.ipv6 = false;
	if (len != sizeof(*ip) || ip->frag_off & bpf_htons(PARSE_IPV4_MORE))
		s->reset.ip_at = 0;
	return admit_parse_tcp(pos + len, end, bpf_ntohs(ip->tot_len) - len, s);
}

static __always_inline int admit_parse_syn_ipv6(struct hook_context *ctx, const __u8 *pos,
						const __u8 *end, struct syn *s)
{
	const struct ipv6hdr *ip = (const struct ipv6hdr *)pos;
	__u32 len;

	if ((const __u8 *)(ip + 1) > end)
		return PARSED_SHORT;
	if (parse_ipv6(ctx, pos - (const __u8 *)(long)ctx->data, ip, &len) != PARSED_TCP)
		return PARSED_OTHER;
	__builtin_memcpy(s->saddr, &ip->saddr, 16);
	__builtin_memcpy(s->daddr, &ip->daddr, 16);
	s->reset.ipv6 = true;
	if (len != sizeof(*ip))
		s->reset.ip_at = 0;
	return admit_parse_tcp(pos + len, end, bpf_ntohs(ip->payload_len) + sizeof(*ip) - len, s);
}

/*
 * Finds out whether the kernel's TCP would take the frame for a SYN. PARSED_SYN: it would, and <s>
 * is filled in. PARSED_SHORT: the headers continue behind the linear part of the packet.
 */
static __always_inline int admit_parse_syn(struct hook_context *ctx, struct syn *s)
{
	const __u8 *end = (const __u8 *)(long)ctx->data_end;
	const struct ethhdr *eth = (const struct ethhdr *)(long)ctx->data;
	const __u8 *pos = (const __u8 *)(eth + 1);
	__be16 type;

	if (pos > end)
		return PARSED_SHORT;
	type = eth->h_proto;
	for (int i = 0; i < VLANS_MAX; i++) {
		const struct tag *tag = (const struct tag *)pos;

		if (type != bpf_htons(ETH_P_8021Q) && type != bpf_htons(ETH_P_8021AD))
			break;
		if ((const __u8 *)(tag + 1) > end)
			return PARSED_SHORT;
		type = tag->type;
		pos = (const __u8 *)(tag + 1);
	}
	s->reset.ip_at = pos - (const __u8 *)eth;
	if (type == bpf_htons(ETH_P_IP))
		return admit_parse_syn_ipv4(pos, end, s);
	if (type == bpf_htons(ETH_P_IPV6))
		return admit_parse_syn_ipv6(ctx, pos, end, s);
	return PARSED_OTHER;
}

/* What a program does with a SYN. */
enum admit_answer { ADMIT_PASS, ADMIT_DROP, ADMIT_RESET };

/* Returns the verdict on a SYN for <rule>. If it is refused, *answer is how. */
static __always_inline enum lb_admit_verdict admit_decide(const struct syn *s, __u32 rule,
							  enum admit_answer *answer)
{
	struct lb_admit_rule *r = bpf_map_lookup_elem(&lb_admit_rules, &rule);
	enum lb_admit_verdict verdict;
	__u32 before = 0;

	*answer = ADMIT_DROP;
	if (!r)
		return LB_ADMIT_PASSED;
	if (ban_holds(rule, s->saddr))
		return LB_ADMIT_BANNED;
	if (r->acl && !acl_allows(rule, s->saddr))
		return LB_ADMIT_ACL_DENIED;
	verdict = rate_limit_check(s->saddr, rule, r, &before);
	if (verdict != LB_ADMIT_PASSED && s->reset.ip_at &&
	    (r->refuse == LB_ADMIT_REFUSE_RESET ||
	     (r->refuse == LB_ADMIT_REFUSE_AUTO && before < LB_ADMIT_RESETS_MAX)))
		*answer = ADMIT_RESET;
	return verdict;
}

/* Whether refusals count: the daemon runs. */
static __always_inline bool admit_is_in_force(void)
{
	const struct lb_admit_meta *meta;
	__u32 zero = 0;

	meta = bpf_map_lookup_elem(&lb_admit_meta, &zero);
	return meta && bpf_ktime_get_coarse_ns() < meta->lease_ns;
}

static __always_inline struct lb_admit_counts *admit_counts_of(__u32 rule, enum lb_admit_hook hook)
{
	__u32 at = lb_admit_counts_at(rule, hook), slot = rule / LB_ADMIT_CHUNK_RULES;
	void *chunk = bpf_map_lookup_elem(&lb_admit_chunks, &slot);

	return chunk ? bpf_map_lookup_elem(chunk, &at) : NULL;
}

/* Decides what becomes of a SYN, and counts it. */
static __always_inline enum admit_answer admit_answer_to(const struct syn *s,
							 enum lb_admit_hook hook)
{
	struct lb_admit_listener to = {.port = s->reset.dport};
	enum lb_admit_verdict verdict;
	struct lb_admit_counts *counts;
	enum admit_answer answer;
	const __u32 *rule;

	__builtin_memcpy(to.addr, s->daddr, sizeof(to.addr));
	rule = bpf_map_lookup_elem(&lb_listeners, &to);
	if (!rule)
		return ADMIT_PASS;
	verdict = admit_decide(s, *rule, &answer);
	if (verdict != LB_ADMIT_PASSED && !admit_is_in_force())
		verdict = LB_ADMIT_PASSED;
	if (verdict == LB_ADMIT_PASSED)
		answer = ADMIT_PASS;
	else if (answer == ADMIT_RESET && !reset_is_due())
		answer = ADMIT_DROP;
	if (verdict != LB_ADMIT_PASSED)
		notes_add(s->saddr, *rule, verdict);
	counts = admit_counts_of(*rule, hook);
	if (counts && verdict < LB_ADMIT_VERDICT_MAX_)
		counts->n[verdict]++;
	if (counts && answer == ADMIT_RESET)
		counts->resets++;
	return answer;
}

#endif
