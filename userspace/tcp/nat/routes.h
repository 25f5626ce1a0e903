/* SPDX-License-Identifier: MIT */
/* Keeps the tables of lb/nat_route.h in step with the host's routes, sysctls and IPsec policies. */
#ifndef LB_TCP_NAT_ROUTES_H
#define LB_TCP_NAT_ROUTES_H

#include <stdbool.h>

#include "host/addresses.h"
#include "host/local_listeners.h"
#include "host/route_table.h"
#include "kernel/nat/nat.h"

/* All zero: the tables are empty. */
struct lb_nat_route_tables {
	struct lb_routes now;    /* what the kernel's tables have */
	struct lb_clamps clamps; /* the caller writes them for the next lb_nat_routes_follow() */
	struct lb_local_listeners local;
	bool logged[2]; /* the log has named the sysctl that IPv4, that IPv6 lacks */
};

/*
 * Brings the tables up to date for <rules>. <listeners> are the addresses of interfaces where these
 * listen. Returns 0, or -errno: then the path must stay closed until a later call succeeds. One
 * thread at a time.
 */
int lb_nat_routes_follow(struct lb_nat_route_tables *w, struct lb_nat *nat, struct lb_host *host,
			 const struct lb_own_listeners *rules,
			 const struct lb_own_listeners *listeners);
/* Whether the clamps have changed since lb_nat_routes_follow(). */
bool lb_nat_routes_lack_clamps(const struct lb_nat_route_tables *w);
/* Whether they or a sysctl have. No notification tells of a sysctl. */
bool lb_nat_routes_are_outdated(const struct lb_nat_route_tables *w,
				const struct lb_tcp_sysctls *sysctls);
void lb_nat_routes_fini(struct lb_nat_route_tables *w);

#endif
