/* SPDX-License-Identifier: MIT */
/*
 * Lets a UDP socket send from a port to which it is not bound. Linux has no call for that but a raw
 * socket, which needs CAP_NET_RAW. So the socket's mark carries the port, and one rule of nftables
 * moves it into the header. That happens before conntrack, the firewall and fragmentation, which
 * see neither the bound port nor the mark. Needs CAP_NET_ADMIN.
 */
#ifndef LB_HOST_SOURCE_PORT_H
#define LB_HOST_SOURCE_PORT_H

#include <stdint.h>

struct mnl_socket;

/*
 * Adds a table with that rule. It belongs to *ret: `nft flush ruleset` spares it, and it ends with
 * lb_netlink_close() or with the process. Returns 0 or -errno.
 */
int lb_source_port_open(struct mnl_socket **ret);
/* Makes the datagrams of <fd> leave from <port> while such a table exists. 0 or -errno. */
int lb_source_port_set(int fd, uint16_t port);

#endif
