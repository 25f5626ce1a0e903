/* SPDX-License-Identifier: MIT */
/*
 * The source addresses that this host singles out: a policy rule (`ip rule from`), an IPsec policy
 * or an IPv6 route names them. Packets from all other addresses leave alike. So one route lookup
 * without a source holds for every other client whose address is kept (`source: client`).
 */
#ifndef LB_HOST_SINGLED_OUT_H
#define LB_HOST_SINGLED_OUT_H

#include <stdbool.h>
#include <stddef.h>

#include <lb/nat_route.h>

#include "host/ipsec.h"

/* All zero: no address. */
struct lb_singled_out {
	struct lb_nat_prefix *all; /* sorted by lb_prefix_compare(); LB_NAT_SINGLED_MAX at most */
	size_t count;
};

/*
 * Reads the prefixes of policy rules, and takes those of <ipsec>. <all_ipv6> adds every IPv6
 * address. If there are too many prefixes, every address is singled out. Returns 0 or -errno.
 */
int lb_singled_out_read(struct lb_ipsec *ipsec, bool all_ipv6, struct lb_singled_out *ret);
void lb_singled_out_free(struct lb_singled_out *s);
/* Whether <s> lists exactly this prefix. */
bool lb_singled_out_lists(const struct lb_singled_out *s, const struct lb_nat_prefix *p);

/* Whether a policy rule singles out the one address of <source>; true when that is unknown. */
bool lb_singled_out_by_rule(const struct lb_nat_prefix *source);

#endif
