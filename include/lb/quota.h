/* SPDX-License-Identifier: MIT */
/*
 * What this node may use of the limits that a cluster shares (userspace/cluster/share.h). The
 * daemon decides that, and writes it here. The programs of the path `nat` and the daemon spend it.
 *
 * Each key that the node tracks has a struct lb_quota. Other nodes tell only the hash of a key, so
 * the programs compute the same hash, and find the quota in lb_nat_keys. For every other key the
 * node has its own quota: the limit divided by lb_quota_node.nodes.
 *
 * TOKENS. The bucket of a rate is the difference of two counters, which both wrap around. One is
 * <spent>. The other is the number of tokens minted so far, which follows from the clock and the
 * terms. So the daemon can change the rate without stopping those who take tokens, and borrowed
 * quota ends at its time without the daemon.
 *
 * NAMES. The daemon names a key when it first meets its client or rule: it then knows the burst.
 * tc_nat_ask seeds the bucket next, with what the own bucket (lb/nat_rate.h) has at that moment.
 * Until then, and again when a reload has changed the limit, SYNs go to the listener.
 */
#ifndef LB_QUOTA_H
#define LB_QUOTA_H

#include <linux/types.h>

#include <lb/address.h>
#include <lb/hash.h>

/* Keys that a node tracks. */
#define LB_QUOTAS_MAX 256u
/* One token, in the unit of buckets. */
#define LB_SHARE_TOKEN 1000000000ull
/* Each failure means that the daemon has changed the terms within some nanoseconds. */
#define LB_QUOTA_READS 8

enum lb_share_kind {
	LB_SHARE_RATE,                /* new connections per second, counted as tokens */
	LB_SHARE_CLIENT_CONNECTIONS,  /* connections of a client at a time */
	LB_SHARE_BACKEND_CONNECTIONS, /* connections of a backend at a time */
	LB_SHARE_RULE_CONNECTIONS,    /* connections of a whole rule at a time */
};

struct lb_quota_flow {
	__u64 rate;  /* thousandths of a token per second, so rate times microseconds is tokens */
	__u64 burst; /* what the bucket holds */
};

/* How a bucket fills. Times are microseconds of CLOCK_MONOTONIC. */
struct lb_quota_terms {
	__u64 since_us, minted;     /* so many tokens were minted by that time */
	__u64 until_us;             /* the first loan of another node ends; not before <since_us> */
	struct lb_quota_flow loans; /* with all loans, before <until_us> */
	struct lb_quota_flow alone; /* without any, afterwards */
	__u32 limit;                /* lb_quota_limit(); 0: the key has no name */
	__u32 lent;                 /* 1: other nodes may spend a part of the own quota */
};

struct lb_quota {
	__u64 spent;   /* atomic */
	__u32 asked;   /* atomic: requests for a token since the daemon last looked */
	__u32 version; /* atomic: counts on; its lowest bit selects the terms in force */
	__u32 seeded;  /* atomic: see NAMES */
	/* Atomic: the connections that this node may have; 0 while the key has no name. The daemon
	 * writes it before it counts them, as in LIMITS of lb/nat_rule.h. */
	__u32 slots;
	lb_mapped_ip addr; /* of the name, which tells clients with the same hash apart */
	__u32 pad[6];
	struct lb_quota_terms terms[2];
};

/* What holds for all keys. */
struct lb_quota_node {
	__u32 nodes; /* atomic: limits are divided by this number */
	__u32 keys;  /* atomic: quotas that were ever in use */
	/* Atomic: a loan of connections ends at this time, so the limits in the tables may be too
	 * high afterwards. Each tick of the daemon puts them right. */
	__u64 slots_until_us;
	__u64 pad[6];
};

/* The one entry of lb_nat_quotas. */
struct lb_quotas {
	struct lb_quota_node node;
	struct lb_quota all[LB_QUOTAS_MAX];
};

/* The hash of a key, the same on every node. <rule> is lb_hash() of the rule's name. */
static inline __u64 lb_quota_key(__u64 rule, __u32 kind, const void *addr, __u16 port)
{
	const __u64 parts[] = {rule, lb_hash(addr, sizeof(lb_mapped_ip)), (__u64)kind << 16 | port};

	return lb_hash(parts, sizeof(parts));
}

/* Stands for a rate with its burst. It is never 0. */
static inline __u32 lb_quota_limit(__u32 per_second, __u32 burst)
{
	return (__u32)lb_hash_mix((__u64)per_second << 32 | burst) | 1;
}

/* The terms of a bucket at one moment. */
struct lb_quota_now {
	__u64 minted;
	struct lb_quota_flow flow;
	__u32 limit, lent;
};

static inline void lb_quota_at(const volatile struct lb_quota_terms *t, __u64 now_us,
			       struct lb_quota_now *ret)
{
	__u64 since_us = t->since_us, until_us = t->until_us;

	if (now_us < since_us)
		now_us = since_us;
	if (now_us < until_us) {
		ret->minted = t->minted + t->loans.rate * (now_us - since_us);
		ret->flow.rate = t->loans.rate;
		ret->flow.burst = t->loans.burst;
	} else {
		ret->minted = t->minted + t->loans.rate * (until_us - since_us) +
			      t->alone.rate * (now_us - until_us);
		ret->flow.rate = t->alone.rate;
		ret->flow.burst = t->alone.burst;
	}
	ret->limit = t->limit;
	ret->lent = t->lent;
}

/* The tokens in a bucket whose counter is <spent>. Fewer than none are a debt. */
static inline __s64 lb_quota_tokens(const struct lb_quota_now *now, __u64 spent)
{
	__s64 tokens = (__s64)(now->minted - spent);

	return tokens < (__s64)now->flow.burst ? tokens : (__s64)now->flow.burst;
}

/*
 * Discards the tokens beyond <most>, and returns how many are left. If that fails, another CPU has
 * just taken a token, and has discarded those beyond the burst first.
 */
static inline __s64 lb_quota_trim(struct lb_quota *q, const struct lb_quota_now *now, __u64 most)
{
	__u64 spent = *(volatile __u64 *)&q->spent;
	__s64 tokens = (__s64)(now->minted - spent);

	if (tokens <= (__s64)most)
		return tokens;
	(void)__sync_val_compare_and_swap(&q->spent, spent, now->minted - most);
	return (__s64)most;
}

/* Microseconds until a bucket with <tokens> has a whole one, but <most_us> at most. */
static inline __u64 lb_quota_wait_us(const struct lb_quota_now *now, __s64 tokens, __u64 most_us)
{
	__u64 rate = now->flow.rate, lacks = LB_SHARE_TOKEN - (__u64)tokens;

	return rate && lacks / rate < most_us ? (lacks + rate - 1) / rate : most_us;
}

_Static_assert(sizeof(struct lb_quota_node) == 64, "a cache line");
_Static_assert(sizeof(struct lb_quota) == 192, "three cache lines");

#endif
