/* SPDX-License-Identifier: MIT */
/*
 * Makes the bandwidth limits of all rules: how many token buckets there are, and whether they are
 * in the kernel's table or on the heap. Main thread.
 */
#ifndef LB_SERVICE_BANDWIDTH_LIMIT_H
#define LB_SERVICE_BANDWIDTH_LIMIT_H

#include "tcp/session/env.h"

struct lb_buckets;

/*
 * Returns how many buckets <rules> need for <sessions_max> flows altogether; 0: no rule limits the
 * bandwidth.
 */
uint32_t lb_bandwidth_limit_count(const struct lb_rule *rules, size_t rules_count,
				  uint64_t sessions_max);
/*
 * Makes the bandwidth limits of the rules that have some, with <count> buckets in the kernel's
 * table, or on the heap when <sockmap> is NULL. Returns 0 or -errno. In both cases the caller frees
 * what was made.
 */
int lb_bandwidth_limit_open(struct lb_buckets **ret, struct lb_rule *rules, size_t rules_count,
			    struct lb_sockmap_tables *sockmap, uint32_t count);
/*
 * Makes the limits of a rule that gets its first ones by a reload. If no rule had any at the start,
 * *buckets is NULL, and becomes a table on the heap: the kernel's cannot grow. Then flows with
 * limits stay on relay. Returns 0 or -errno.
 */
int lb_bandwidth_limit_add(struct lb_buckets **buckets, struct lb_bandwidth_limit **ret,
			   const struct lb_bandwidth_limit_config *config);

#endif
