/* SPDX-License-Identifier: MIT */
/*
 * The bans of `lbctl ban`, as the programs see them. The daemon has the list (limits/ban_list.h),
 * and enforces all of it when it accepts. It copies each ban into a trie, so that the programs
 * begin no flow of a banned client, and it removes the copy when the ban ends.
 *
 * Bans come and go one by one, and most hold for all rules. So they are not a part of the rules'
 * access lists, whose trees would have to be built anew for each ban and each rule.
 *
 * The programs of forwarding share one set of these tables, and those of admission have another.
 * None is pinned.
 */
#ifndef LB_BAN_H
#define LB_BAN_H

#include <lb/address.h>

#define LB_BANS_MAX      131072u
#define LB_BAN_RULES_MAX 8192u /* entries of lb_ban_scopes */

/* A scope says where a ban holds: in all rules, or in the rule whose name has this lb_hash(). */
#define LB_BAN_ALL_RULES 0ull

/* The key of lb_bans. */
struct lb_ban_key {
	__u32 bits; /* LB_BAN_HEAD_BITS, and those of <addr> that count */
	__u32 ipv6; /* so that a short IPv6 prefix covers no mapped address */
	__u64 scope;
	lb_mapped_ip addr;
};
#define LB_BAN_HEAD_BITS 96u

/* The only entry of lb_ban_counts. It saves the search while there is no ban of a kind. */
struct lb_ban_counts {
	__u32 in_all_rules, in_one_rule;
};

_Static_assert(sizeof(struct lb_ban_key) == 32, "no holes: it is compared bit by bit");

#endif
