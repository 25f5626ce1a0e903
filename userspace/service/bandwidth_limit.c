/* SPDX-License-Identifier: MIT */
/* See bandwidth_limit.h. Decides nothing about a flow: limits/bandwidth_limit.c does. */
#include "service/bandwidth_limit.h"

#include <lb/limits.h>

#include "rule/limits/bandwidth_limit.h"

#define LATER_RULES 8u

/* Counts the backends of a rule and its SNI routes, whose flows are under the rule's limits too. */
static size_t bandwidth_count_backends(const struct lb_rule_config *config)
{
	size_t n = config->backends_count;

	for (size_t i = 0; i < config->sni_count; i++)
		n += config->sni[i].backends_count;
	return n;
}

uint32_t lb_bandwidth_limit_count(const struct lb_rule *rules, size_t rules_count,
				  uint64_t sessions_max)
{
	uint64_t count = 0;

	for (size_t i = 0; i < rules_count; i++) {
		const struct lb_rule_config *config = rules[i].config;

		if (lb_bandwidth_limit_is_set(&config->bandwidth_limit))
			count += lb_bandwidth_limit_buckets(bandwidth_count_backends(config));
	}
	if (!count)
		return 0;
	/* Reloads may give limits to some more rules. */
	count += LATER_RULES * lb_bandwidth_limit_buckets(0);
	/*
	 * Each flow may be of another client, which needs two buckets. One more bucket stands for
	 * "none".
	 */
	count += 2 * sessions_max + 1;
	return count < LB_BUCKETS_MAX ? (uint32_t)count : LB_BUCKETS_MAX;
}

int lb_bandwidth_limit_open(struct lb_buckets **ret, struct lb_rule *rules, size_t rules_count,
			    struct lb_sockmap_tables *sockmap, uint32_t count)
{
	int err;

	if (!count)
		return 0;
	/* The BPF verdict program and the daemon take tokens from the same buckets. */
	err = lb_buckets_new(ret, sockmap ? lb_sockmap_tables_buckets(sockmap) : NULL, count);
	for (size_t i = 0; i < rules_count && !err; i++) {
		const struct lb_bandwidth_limit_config *config = &rules[i].config->bandwidth_limit;

		if (lb_bandwidth_limit_is_set(config))
			err = lb_bandwidth_limit_new(&rules[i].bandwidth_limit, *ret, config);
	}
	return err;
}

int lb_bandwidth_limit_add(struct lb_buckets **buckets, struct lb_bandwidth_limit **ret,
			   const struct lb_bandwidth_limit_config *config)
{
	/* Pages of unused buckets are never touched, so they cost no memory. */
	int err = *buckets ? 0 : lb_buckets_new(buckets, NULL, LB_BUCKETS_MAX);

	return err ? err : lb_bandwidth_limit_new(ret, *buckets, config);
}
