/* SPDX-License-Identifier: MIT */
/* Tells the program at which ports it may use backends without a port: PORTS in lb/nat_lease.h. */
#ifndef LB_TCP_NAT_PLAIN_PORTS_H
#define LB_TCP_NAT_PLAIN_PORTS_H

#include "config/config.h"
#include "host/firewall.h"
#include "kernel/nat/nat.h"

/* Whether a rule on the path has a backend without a port. */
bool lb_nat_plain_ports_are_wanted(const struct lb_config *config);
/*
 * Follows <f> with <questions>. Without LB_FIREWALL_PORTS among them, no port is plain. To be
 * called after a change of filters or routes, and each second: legacy iptables tells none.
 * <before> keeps the plain ports of the last reading that no change has interrupted.
 */
void lb_nat_plain_ports_follow(struct lb_nat *nat, struct lb_firewall *f, unsigned int questions,
			       struct lb_port_set *before);

#endif
