/* SPDX-License-Identifier: MIT */
/* Deletes conntrack's entries for UDP that this host translates. They outlive their rules. */
#ifndef LB_HOST_CONNTRACK_NAT_H
#define LB_HOST_CONNTRACK_NAT_H

#include "base/addr.h"

/* Whether the entry must go. <own> is the address and port of this host that its peer sees. */
typedef bool (*lb_masquerade_fn)(void *arg, const struct lb_addr *own);

/*
 * Asks <must_go> about the entries of <sender>, whose port 0 stands for all ports. Returns how many
 * it has deleted. The kernel walks the whole table, so this may take a tenth of a second.
 */
uint32_t lb_conntrack_forget_masqueraded(const struct lb_addr *sender, lb_masquerade_fn must_go,
					 void *arg);

/* Deletes the entries in which DNAT diverts datagrams from an address and port that <is_ours>. */
void lb_conntrack_forget_diverted(bool (*is_ours)(void *arg, const struct lb_addr *to), void *arg);

#endif
