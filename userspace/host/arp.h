/* SPDX-License-Identifier: MIT */
/*
 * Keeps the addresses of lo with `scope host` out of ARP, so that several hosts of one Ethernet can
 * have them. The settings are those of single interfaces, because netlink can change these, while
 * /proc/sys is read-only in a container. An alternative name of the interface records the earlier
 * values, so any later process can restore them. Needs CAP_NET_ADMIN.
 */
#ifndef LB_HOST_ARP_H
#define LB_HOST_ARP_H

#include "base/addr.h"

/*
 * Changes each interface that may lead to other hosts: not the ports of a bridge or bond, and a
 * veth only if it has <own> or an IPv4 network. <mark> tells the records of different programs
 * apart. Returns 0 or the first -errno.
 */
int lb_arp_hide_loopback(uint32_t mark, const struct lb_addr *own);
/* Undoes that. A value that something else has changed meanwhile stays. 0 or the first -errno. */
int lb_arp_restore(uint32_t mark);

#endif
