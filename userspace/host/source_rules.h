/* SPDX-License-Identifier: MIT */
/*
 * Finds out whether the firewall may filter outgoing TCP by its source address. With `source:
 * client`, one client's connection then proves nothing about another's. The rules are not
 * evaluated, and in doubt they count as such a filter. Needs CAP_NET_ADMIN.
 */
#ifndef LB_HOST_SOURCE_RULES_H
#define LB_HOST_SOURCE_RULES_H

#include <stdbool.h>
#include <stdint.h>

/* All zero is a valid start. One thread at a time. */
struct lb_source_rules {
	bool known; /* <families> are those of nftables at <generation> */
	uint32_t generation, families;
};

/* Returns the families that may have such a filter: bit 0 for IPv4, and bit 1 for IPv6. */
uint32_t lb_source_rules_follow(struct lb_source_rules *r);

#endif
