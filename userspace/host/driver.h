/* SPDX-License-Identifier: MIT */
/* What the driver of an interface can do at XDP, and what that costs. */
#ifndef LB_HOST_DRIVER_H
#define LB_HOST_DRIVER_H

#include <stdint.h>

/*
 * The name of the driver of <interface>, if native XDP switches off segmentation offload there;
 * else NULL. On veth it does so for the other end (drivers/net/veth.c, veth_xdp_set), and on virtio
 * for the guest (drivers/net/virtio_net.c, virtnet_clear_guest_offloads).
 */
const char *lb_driver_losing_offload(const char *interface);

/* enum netdev_xdp_act of Linux 6.3. */
enum {
	LB_DRIVER_XDP_BASIC = 1 << 0,    /* it runs programs, and knows XDP_TX */
	LB_DRIVER_XDP_REDIRECT = 1 << 1, /* it hands frames to other interfaces */
	LB_DRIVER_XDP_XMIT = 1 << 2,     /* it sends frames of other interfaces */
	LB_DRIVER_XDP_ALL = (1 << 3) - 1,
};
/* The number of the netlink family "netdev", or 0. Ask only once: the kernel may run modprobe. */
uint16_t lb_driver_family(void);
/* The LB_DRIVER_XDP_* of <ifindex> at this moment; all of them when the kernel does not tell. */
unsigned int lb_driver_xdp_features(uint16_t family, uint32_t ifindex);

#endif
