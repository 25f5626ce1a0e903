/* SPDX-License-Identifier: MIT */
/* Writes the tables of lb/nat_route.h. Functions that add or change an entry return 0 or -errno. */
#ifndef LB_KERNEL_NAT_ROUTES_H
#define LB_KERNEL_NAT_ROUTES_H

#include "host/local_listeners.h"
#include "host/route_table.h"
#include "kernel/nat/nat.h"

int lb_nat_route_put(struct lb_nat *nat, const struct lb_prefix_route *w);
void lb_nat_route_remove(struct lb_nat *nat, const struct lb_prefix_route *w);
int lb_nat_local_put(struct lb_nat *nat, const struct lb_local_listener *l);
void lb_nat_local_remove(struct lb_nat *nat, const struct lb_local_listener *l);
int lb_nat_iface_put(struct lb_nat *nat, const struct lb_routes_iface *i);
void lb_nat_iface_remove(struct lb_nat *nat, uint32_t ifindex);
int lb_nat_singled_put(struct lb_nat *nat, const struct lb_nat_prefix *p);
void lb_nat_singled_remove(struct lb_nat *nat, const struct lb_nat_prefix *p);
int lb_nat_sysctls_put(struct lb_nat *nat, const struct lb_nat_sysctls *h);

/*
 * Opens <source> for packets over <route>, and returns 0. Or returns the enum lb_nat_counter that
 * says why only the daemon may use the route.
 */
uint32_t lb_nat_route_to_backend(struct lb_nat *nat, const struct lb_route *route, bool ipv6,
				 struct lb_nat_source *source);

#endif
