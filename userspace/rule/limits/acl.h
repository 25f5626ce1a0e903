/* SPDX-License-Identifier: MIT */
/*
 * The access lists of a rule. An address is allowed if it is on allow_list, or that list is empty,
 * and if it is not on deny_list. The lists are compiled into one search tree of address ranges. The
 * tree never changes, so any thread may search it.
 *
 * include/lb/admit.h describes the nodes of the tree. The BPF programs search copies of it.
 */
#ifndef LB_LIMITS_ACL_H
#define LB_LIMITS_ACL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/admit.h>

#include "base/addr.h"
#include "config/prefix.h"

struct lb_acl;

/* Returns 0 or -ENOMEM. Keeps no pointer to <allow> or <deny>. */
int lb_acl_new(struct lb_acl **ret, const struct lb_prefix *allow, size_t allow_count,
	       const struct lb_prefix *deny, size_t deny_count);
/* Frees <*acl>, which no thread may use any more. Does nothing for NULL inside. */
void lb_acl_free(struct lb_acl **acl);

/* Whether <a> and <b> give the same answer for every address. */
bool lb_acl_equal(const struct lb_acl *a, const struct lb_acl *b);

/* A number that no other lists of this process have had, unlike their address. 0 for NULL. */
uint64_t lb_acl_serial(const struct lb_acl *acl);

/* Whether <client> is allowed. An IPv4-mapped IPv6 address counts as IPv4. */
bool lb_acl_allows(const struct lb_acl *acl, const struct lb_addr *client);

/* The nodes of the tree, at least one. They live as long as <acl>. */
const struct lb_acl_v4_node *lb_acl_v4_nodes(const struct lb_acl *acl, uint32_t *count);
const struct lb_acl_v6_node *lb_acl_v6_nodes(const struct lb_acl *acl, uint32_t *count);

#endif
