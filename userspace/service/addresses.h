/* SPDX-License-Identifier: MIT */
/*
 * Finds the rule that listens at an address. A reload uses it to hand listeners from rule to rule.
 * There may be thousands of addresses, and as many sockets for each worker.
 */
#ifndef LB_SERVICE_ADDRESSES_H
#define LB_SERVICE_ADDRESSES_H

#include <stdbool.h>
#include <stddef.h>

#include "tcp/session/env.h"

/* All zero is an empty index. */
struct lb_addresses {
	struct lb_address {
		const struct lb_addr *addr; /* borrowed from the rule's configuration */
		const struct lb_rule *rule;
		const struct lb_rule_config
			*config; /* during a reload, <rule> has another or none */
	} * all;
	size_t count;
	struct lb_listen_config *wide; /* the wide ranges, whose first ports are in <all> */
	size_t wide_count;
};

/* Makes room for the addresses of <config>, and adds them as those of <rule>. 0 or -ENOMEM. */
int lb_addresses_add(struct lb_addresses *a, const struct lb_rule_config *config,
		     const struct lb_rule *rule);
/* Call this when all are added, and before the functions below. */
void lb_addresses_sort(struct lb_addresses *a);
/* Returns the entry of <addr>; NULL: there is none. */
const struct lb_address *lb_addresses_entry_of(const struct lb_addresses *a,
					       const struct lb_addr *addr);
/* Returns the rule that listens at <addr>; NULL: none does. Any thread. */
const struct lb_rule *lb_addresses_find(const struct lb_addresses *a, const struct lb_addr *addr);
/* Whether a rule listens at an address that a socket for <addr> alone would conflict with. */
bool lb_addresses_conflict(const struct lb_addresses *a, const struct lb_addr *addr);
/* Whether a rule gets the clients of the single address <addr>, perhaps by a wide range. */
bool lb_addresses_cover(const struct lb_addresses *a, const struct lb_addr *addr);
void lb_addresses_free(struct lb_addresses *a);

#endif
