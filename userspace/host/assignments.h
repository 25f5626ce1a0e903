/* SPDX-License-Identifier: MIT */
/* Tells which interface has which address, as `ip address` does. Any thread. */
#ifndef LB_HOST_ASSIGNMENTS_H
#define LB_HOST_ASSIGNMENTS_H

#include "base/addr.h"
#include "host/scope.h"

struct lb_assignment {
	struct lb_addr addr; /* with port 0 */
	struct lb_scope network;
	uint32_t ifindex;
	bool host_scope; /* `scope host` */
	bool duplicate;  /* IPv6 has found it on another host, and does not use it */
};

/* Calls <fn> for each address of each interface, for some perhaps twice. 0 or -errno. */
int lb_host_each_assignment(void (*fn)(void *arg, const struct lb_assignment *a), void *arg);

#endif
