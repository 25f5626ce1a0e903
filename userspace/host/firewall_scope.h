/* SPDX-License-Identifier: MIT */
/*
 * Tells which connections a change of nftables can concern. Tools like fail2ban change the rules
 * all the time, but each change is about one address.
 */
#ifndef LB_HOST_FIREWALL_SCOPE_H
#define LB_HOST_FIREWALL_SCOPE_H

#include "host/scope.h"

struct nlattr;
struct nlmsghdr;

/* The set of the last message, which spares a question about the next one. Start from zeros. */
struct lb_firewall_memo {
	uint64_t set;   /* a hash of its family, table and name */
	uint8_t family; /* AF_* of its elements; 0: they are no addresses */
	bool has_intervals;
	/* The last message began an interval. Without an end, that concerns all addresses. */
	bool is_open;
	struct lb_scope start;
};

/*
 * Finds a prefix in which each connection that the notification <n> concerns has an address. In
 * doubt it has all addresses. False: <n> concerns none by itself. Asks the kernel for the type of a
 * set.
 */
bool lb_firewall_scope_of(const struct nlmsghdr *n, struct lb_firewall_memo *memo,
			  struct lb_scope *ret);
/* The same for a rule with NFTA_RULE_EXPRESSIONS <all> in a table of <nfproto>. Pure. */
struct lb_scope lb_firewall_scope_of_rule(uint8_t nfproto, const struct nlattr *all);
/* Whether the data of an expression `bitwise` only keep a prefix. Pure. */
bool lb_firewall_masks_prefix(const struct nlattr *bitwise);

#endif
