/* SPDX-License-Identifier: MIT */
/*
 * Finds the ports of other hosts that netfilter may treat specially. If a TCP connection of this
 * host passes to one of the other ports, it would pass alike to all of them. The rules are not
 * evaluated: a port counts as special if any condition sets it apart from most ports, and all ports
 * do if a condition is not understood. Needs CAP_NET_ADMIN.
 */
#ifndef LB_HOST_PORT_RULES_H
#define LB_HOST_PORT_RULES_H

#include "base/port_set.h"

struct lb_port_rules {
	struct lb_port_set special;
	bool masquerades; /* a rule may give other connections an address of this host */
};

/* Reads the rules of nftables, and so those of iptables-nft. Returns 0 or -errno. */
int lb_port_rules_read(struct lb_port_rules *ret);
/* Whether legacy iptables has rules, or may have. */
bool lb_port_rules_have_legacy(void);
/* Whether it may have rules in OUTPUT or POSTROUTING of `filter`, `mangle` or `raw`. */
bool lb_port_rules_legacy_filters_output(bool ipv6);
/* Whether it may have its table `nat`. Unlike the questions above, this one makes no table. */
bool lb_port_rules_may_have_legacy_nat(void);
/*
 * Whether it has a rule that may set a zone, NOTRACK, or the mark of an outgoing packet
 * (host/loopback.h). Without root, tables that are built into the kernel count as empty.
 */
bool lb_port_rules_legacy_may_need_output(void);

#endif
