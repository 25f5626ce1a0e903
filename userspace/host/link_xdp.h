/* SPDX-License-Identifier: MIT */
/* Asks which XDP program one interface has. libbpf would read all interfaces for that. */
#ifndef LB_HOST_LINK_XDP_H
#define LB_HOST_LINK_XDP_H

#include <stdbool.h>
#include <stdint.h>

struct lb_link_xdp {
	uint32_t program; /* its id; 0: there is none, or only one in the card's hardware */
	bool generic;     /* it runs in the general receive path, not in the driver */
	uint32_t mtu;
};

/* 0 or -errno; -ENODEV: there is no such interface. Needs no capability. */
int lb_link_xdp_read(uint32_t ifindex, struct lb_link_xdp *ret);

#endif
