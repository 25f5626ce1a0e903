/* SPDX-License-Identifier: MIT */
/*
 * The token buckets of a rule on the path `nat`. There the kernel begins connections, and it cannot
 * ask the daemon for tokens. So the buckets are in its tables, and the daemon takes tokens from
 * them too (lb/nat_rate.h). A bucket that moves keeps at least as many tokens missing. The
 * rule's own table keeps the buckets for which the kernel has no room.
 */
#ifndef LB_TCP_NAT_RATES_H
#define LB_TCP_NAT_RATES_H

#include <stdint.h>

#include "base/addr.h"
#include "kernel/nat/nat.h"
#include "rule/limits/rate_limit.h"

/*
 * The kernel takes over the buckets of <limit>, that of the rule with the index <rule>, or learns
 * its new rates. The rule's entry has its name's hash already. Main thread.
 */
void lb_nat_rate_enter(struct lb_nat *nat, uint32_t rule, struct lb_rate_limit *limit,
		       uint32_t ipv6_prefix, uint64_t now_ns);
/* The rule's connections need no tokens in the kernel any more. */
void lb_nat_rate_release(struct lb_nat *nat, uint32_t rule);

struct lb_nat_rate_target {
	uint32_t rule;
	uint32_t rule_hash; /* lb_nat_rate_copy() fills it in */
	struct lb_rate_limit *limit;
};

/*
 * Brings the kernel's buckets of <count> rules into their limits, in one walk through its table.
 * The kernel keeps them too. Sorts <targets>.
 */
void lb_nat_rate_copy(struct lb_nat *nat, struct lb_nat_rate_target *targets, size_t count,
		      uint64_t now_ns);

/* As lb_rate_limit_take(). Any thread. */
enum lb_rate_limit_verdict lb_nat_rate_take(struct lb_nat *nat, uint32_t rule,
					    struct lb_rate_limit *limit,
					    const struct lb_addr *client, uint64_t now_ns,
					    uint64_t *until_ns);
/* Reads the kernel's buckets for <client>, for lb_rate_limit_foresee(). Changes nothing. */
struct lb_rate_limit_buckets lb_nat_rate_read(struct lb_nat *nat, uint32_t rule,
					      const struct lb_addr *client);
/* Number of clients whose bucket is in the kernel and not full. Any thread. */
uint32_t lb_nat_rate_clients(struct lb_nat *nat, uint32_t rule);

#endif
