/* SPDX-License-Identifier: MIT */
/*
 * Keeps lb_xdp_hops equal to the kernel's neighbours, and those resolved that XDP sends to. The
 * kernel does not see these packets, and would neither check such a neighbour nor keep it.
 */
#ifndef LB_XDP_HOPS_H
#define LB_XDP_HOPS_H

#include <stddef.h>

struct lb_host_watch;
struct lb_xdp_hops;
struct lb_xdp_program;

/* Call these functions in the loop of <watch>, or while that does not run. 0 or -errno. */
int lb_xdp_hops_open(struct lb_xdp_hops **ret, struct lb_xdp_program *program,
		     struct lb_host_watch *watch);
/* Does nothing for NULL inside. */
void lb_xdp_hops_close(struct lb_xdp_hops **h);
/* The interfaces in the program's shared memory have changed. Only their neighbours are kept. */
void lb_xdp_hops_follow_ifaces(struct lb_xdp_hops *h);

#endif
