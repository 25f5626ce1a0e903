/* SPDX-License-Identifier: MIT */
/* The program xdp_udp, which xdp_graft calls for datagrams. It has no maps of its own. */
#ifndef LB_KERNEL_XDP_UDP_H
#define LB_KERNEL_XDP_UDP_H

#include <stddef.h>

struct lb_udp_program;
struct lb_xdp_program;

/*
 * Makes <xdp> forward the flows of <udp> too, until <xdp> is closed. Does nothing if it does so
 * already. 0, or -errno with a <detail>. Main thread.
 */
int lb_xdp_udp_load(struct lb_xdp_program *xdp, const struct lb_udp_program *udp, char *detail,
		    size_t size);

#endif
