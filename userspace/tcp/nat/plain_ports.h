/* SPDX-License-Identifier: MIT */
/* Tells the program at which ports it may use backends without a port: PORTS in lb/nat_lease.h. */
#ifndef LB_TCP_NAT_PLAIN_PORTS_H
#define LB_TCP_NAT_PLAIN_PORTS_H

#include "config/config.h"
#include "host/port_rules.h"
#include "kernel/nat/nat.h"

/* All zero is a valid start. One thread at a time. */
struct lb_nat_plain_ports {
	bool wanted; /* a rule on the path has a backend without a port */
	bool known;  /* <rules> are those of <generation> */
	uint32_t generation;
	struct lb_port_rules rules;
};

void lb_nat_plain_ports_configure(struct lb_nat_plain_ports *p, const struct lb_config *config);
/* To be called after a change of filters or routes, and each second: legacy iptables tells none. */
void lb_nat_plain_ports_follow(struct lb_nat_plain_ports *p, struct lb_nat *nat);

#endif
