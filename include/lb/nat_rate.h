/* SPDX-License-Identifier: MIT */
/*
 * `rate_limit` on the path `nat` (lb/nat.h).
 *
 * For a rule on this path, the token buckets of `rate_limit` are in the tables: those of
 * its clients in lb_nat_buckets, that of all clients together in lb_nat_rule. Only programs take
 * tokens: tc_graft when a client completes its handshake here, and tc_nat_ask for the daemon, when
 * it has accepted a client. So a forged SYN costs no token. A SYN whose client has no token goes to
 * the listener, and the daemon refuses it. lb_nat_client.half makes sure that a client cannot open
 * more connections at the same moment than it has tokens.
 *
 * SPILLING. lb_nat_buckets never forgets a client that lacks tokens. When it has no room for a new
 * client, the SYN goes to the listener, and tc_nat_ask removes the full buckets. If that does not
 * help, the client's bucket spills into the rule's table in the daemon (limits/rate_limit.h), which
 * is much larger. Until all spilled buckets are full again (lb_nat_rule.spilled_ns), a client
 * without an entry may be one of them, so its SYN goes to the listener too. A spilled bucket moves
 * into lb_nat_buckets with the client's next connection, if there is room by then.
 */
#ifndef LB_NAT_RATE_H
#define LB_NAT_RATE_H

#include <linux/types.h>

#include <lb/address.h>
#include <lb/rate.h>

/* A client with a token bucket. Its address is cut to the rule's <ipv6_prefix>. */
struct lb_nat_client_key {
	__u32 rule_hash; /* lb_nat_rule.name_hash */
	lb_mapped_ip addr;
};

struct lb_nat_client {
	__u64 full_ns; /* atomic, CLOCK_MONOTONIC; in the past: the bucket is full */
	__s32 half;    /* atomic: its connections here whose handshake is not complete */
	__u32 pad;
};
/* Entries of lb_nat_buckets, for all rules together. An unused one takes 16 bytes. */
#define LB_NAT_BUCKETS_MAX 32768u

/* What the daemon asks tc_nat_ask to do. */
enum lb_nat_ask_for {
	LB_NAT_TAKE,  /* take a token */
	LB_NAT_SPENT, /* only take over <full_ns>: of the client, or with <all> of the rule */
	LB_NAT_COUNT, /* count the rule's clients whose bucket is not full */
	/* The rule's rate has changed; a token took <ns> before. Clients lack as many as before. */
	LB_NAT_CONVERT,
	LB_NAT_TRY, /* as LB_NAT_TAKE, but take none if <unnamed> is not 0 */
};

enum lb_nat_token {
	LB_NAT_TOKEN_TAKEN,
	LB_NAT_TOKEN_CLIENT, /* the client has none */
	LB_NAT_TOKEN_RULE,   /* all clients together have none */
};

struct lb_nat_ask {
	__u32 what; /* enum lb_nat_ask_for */
	__u32 rule;
	lb_mapped_ip addr; /* the client */
	__u32 all;
	__u32 answer; /* LB_NAT_TAKE: enum lb_nat_token. LB_NAT_COUNT: the number */
	__u64 ns;     /* LB_NAT_TAKE: without a token, when the next one comes */
	/*
	 * LB_NAT_TAKE and LB_NAT_SPENT: the client's bucket in the daemon, before and after the
	 * call. It becomes 0 when the kernel has the bucket.
	 */
	__u64 full_ns;
	/* LB_NAT_TRY: bits, by enum lb_nat_token, of shared rates that the daemon is to name. */
	__u32 unnamed;
	__u32 pad;
};

_Static_assert(sizeof(struct lb_nat_client_key) == 20, "no holes: it is hashed");
_Static_assert(sizeof(struct lb_nat_client) == 16, "no holes");
_Static_assert(sizeof(struct lb_nat_ask) == 56, "no holes");

#endif
