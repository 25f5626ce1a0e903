/* SPDX-License-Identifier: MIT */
/*
 * Connect timeouts on the path `nat`: see TIMEOUTS in lb/nat.h. This file watches flows that no
 * backend has answered yet, and makes the program hand them over in time.
 */
#ifndef LB_TCP_NAT_TIMEOUTS_H
#define LB_TCP_NAT_TIMEOUTS_H

#include <stdint.h>

#include "kernel/nat/nat.h"

/* Most flows that are watched. Further ones go on when their client repeats its SYN. */
#define LB_NAT_TIMEOUTS_MAX 16384u

/* The owner sets <nat> and <table>, and zeroes the rest. */
struct lb_nat_timeouts {
	struct lb_nat *nat;
	struct lb_graft_table *table;
	uint32_t count;
	struct lb_nat_timeout {
		uint32_t entry;
		uint64_t accept_ns;   /* tells the flow from later ones in the same entry */
		uint64_t reminded_ns; /* 0: never */
	} all[LB_NAT_TIMEOUTS_MAX];
};

/*
 * Watches the flow in <entry>, unless it has been answered already or its time is far off. Call
 * this once a second for a flow that waits.
 */
void lb_nat_timeouts_add(struct lb_nat_timeouts *t, uint32_t entry, uint64_t now_ns);
/* Repeats the SYNs whose time is up, and forgets the flows that no longer wait. */
void lb_nat_timeouts_check(struct lb_nat_timeouts *t, uint64_t now_ns);

#endif
