/* SPDX-License-Identifier: MIT */
/*
 * Limits the rate of new connections, for each client of a rule and for all its clients together. A
 * limit is a token bucket of `burst` tokens, filled at `connections_per_second`. In any time t a
 * client gets at most connections_per_second * t + burst connections, over all workers, and no
 * fewer if it asks for them.
 *
 * A client is an IPv4 address or an IPv6 prefix. A bucket is stored as the time at which it will be
 * full again (GCRA's "theoretical arrival time"). A full bucket need not be stored, so the table
 * forgets idle clients by itself. Its memory is bounded: each client has a few possible entries in
 * the table. If none of them is free, the client with the fullest bucket there is removed, and
 * counted as evicted.
 *
 * Several nodes may share the limits (lb_rate_limit_share()). Each node has its own buckets, filled
 * at its part of the rate. A node whose bucket is empty spends from the quota that the nodes share
 * (cluster/limits.h).
 *
 * This file knows no descriptor, session or clock. Any thread may call these functions.
 */
#ifndef LB_LIMITS_RATE_LIMIT_H
#define LB_LIMITS_RATE_LIMIT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/rate.h>

#include "base/addr.h"
#include "cluster/limits.h"
#include "config/config.h"

struct lb_rate_limit;

enum lb_rate_limit_verdict {
	LB_RATE_LIMIT_TAKEN,  /* a token was available and has been taken */
	LB_RATE_LIMIT_CLIENT, /* this client has no token */
	LB_RATE_LIMIT_RULE,   /* the bucket of all clients together has no token */
};

/* Returns 0 or -errno. Copies <config>. */
int lb_rate_limit_new(struct lb_rate_limit **ret, const struct lb_rate_limit_config *config);
/* Frees <*l>, which no thread may use any more. Does nothing for NULL inside. */
void lb_rate_limit_free(struct lb_rate_limit **l);

/* Changes the rates. The number of tokens missing in each bucket stays the same. */
void lb_rate_limit_set(struct lb_rate_limit *l, const struct lb_rate_limit_config *config,
		       uint64_t now_ns);

/*
 * Shares the limits with the rule <rule> of the other nodes. <limits> is NULL to apply them to this
 * node alone. <limits> must live until the next call or lb_rate_limit_free().
 */
void lb_rate_limit_share(struct lb_rate_limit *l, struct lb_limits *limits, const char *rule,
			 uint64_t now_ns);

/*
 * Takes a token for a connection of <client>. If it is refused, *until_ns is the time when the next
 * token comes, or may come from another node. <now_ns> is a fresh reading of CLOCK_MONOTONIC. At an
 * older time, the tokens that other threads have taken since would not have come back yet.
 */
enum lb_rate_limit_verdict lb_rate_limit_take(struct lb_rate_limit *l, const struct lb_addr *client,
					      uint64_t now_ns, uint64_t *until_ns);

/* The two buckets that a connection needs a token from: the times at which they are full. */
struct lb_rate_limit_buckets {
	uint64_t client_ns, rule_ns;
};
/*
 * Tells what lb_rate_limit_take() would answer, and takes no token. <elsewhere> are the buckets
 * that the kernel has, or zeros. If nodes share the limits, only this node's own buckets count.
 */
enum lb_rate_limit_verdict lb_rate_limit_foresee(struct lb_rate_limit *l,
						 const struct lb_addr *client,
						 struct lb_rate_limit_buckets elsewhere,
						 uint64_t now_ns, uint64_t *until_ns);

/*
 * The kernel has refused <count> SYNs of <client>, or of the whole rule, since it was last refused
 * with <verdict>. If nodes share the limits, this node then asks the others for more quota. See
 * cluster/share.h for what forged SYNs can do.
 */
void lb_rate_limit_missed(struct lb_rate_limit *l, const struct lb_addr *client,
			  enum lb_rate_limit_verdict verdict, uint32_t count);

/*
 * Starts to share the rate of the client <key>, or with NULL that of the whole rule, for a caller
 * that has the buckets itself: see NAMES in lb/quota.h. Does nothing if the limits are not shared.
 */
void lb_rate_limit_name(struct lb_rate_limit *l, const uint8_t key[16], uint64_t now_ns);

/*
 * Returns the rates that are in force for each client, and for all clients together. Shared ones
 * are those of all nodes together.
 */
void lb_rate_limit_rates(struct lb_rate_limit *l, struct lb_rate *client, struct lb_rate *rule);

/* A bucket that is not full, for another daemon. The bucket of all clients together has key 0. */
struct lb_rate_limit_record {
	uint8_t key[16];
	uint64_t full_ns; /* CLOCK_MONOTONIC */
};
/*
 * Makes an array of all buckets that are not full at <now_ns>. Tokens that are taken meanwhile may
 * be missing. Returns 0 or -ENOMEM.
 */
int lb_rate_limit_save(struct lb_rate_limit *l, uint64_t now_ns, struct lb_rate_limit_record **ret,
		       size_t *count);
/* Takes over a bucket of another daemon: at least as many tokens are missing here, too. */
void lb_rate_limit_restore(struct lb_rate_limit *l, const struct lb_rate_limit_record *record,
			   uint64_t now_ns);

/*
 * Lets <change> work on the bucket of the client <key>, and keeps the result. <change> gets the
 * time at which the bucket is full, and sets it to 0 if it takes the bucket over. No other thread
 * uses <l> meanwhile.
 */
void lb_rate_limit_lend(struct lb_rate_limit *l, const uint8_t key[16], uint64_t now_ns,
			void (*change)(void *arg, uint64_t *full_ns), void *arg);

/* Number of clients whose bucket is not full at <now_ns>, and the most the table holds. */
uint32_t lb_rate_limit_clients(const struct lb_rate_limit *l, uint64_t now_ns);
uint32_t lb_rate_limit_clients_max(void);
/* Number of clients that were removed although their bucket was not full. */
uint64_t lb_rate_limit_evicted(const struct lb_rate_limit *l);

#endif
