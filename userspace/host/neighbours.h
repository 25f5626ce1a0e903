/* SPDX-License-Identifier: MIT */
/* The kernel's neighbours of IPv4 and IPv6, in the network namespace of the caller. */
#ifndef LB_HOST_NEIGHBOURS_H
#define LB_HOST_NEIGHBOURS_H

#include <stdint.h>

#include <lb/address.h>

struct nlmsghdr;

enum lb_neighbour_state {
	LB_NEIGHBOUR_UNRESOLVED, /* the kernel has asked for its address, or will */
	LB_NEIGHBOUR_FAILED,     /* it has asked in vain */
	LB_NEIGHBOUR_VALID,
	LB_NEIGHBOUR_STALE, /* valid, but the next packet makes the kernel check it */
};

struct lb_neighbour {
	uint32_t ifindex;
	uint32_t family;
	lb_ip addr;
	enum lb_neighbour_state state;
	bool has_mac; /* it is valid or stale, and its address is one of Ethernet */
	lb_mac mac;
	uint8_t flags;      /* NTF_* */
	uint32_t ext_flags; /* NTF_EXT_* of NDA_FLAGS_EXT */
};

/* Reads RTM_NEWNEIGH or RTM_DELNEIGH. False: <n> is about something else, such as a bridge. */
bool lb_neighbour_parse(const struct nlmsghdr *n, struct lb_neighbour *ret);
/*
 * Hands each neighbour to <fn>. 0 or -errno. While neighbours come and go, the kernel may repeat or
 * skip others, and does not say so.
 */
int lb_neighbours_list(void (*fn)(void *arg, const struct lb_neighbour *n), void *arg);
/*
 * Does to the neighbour with the interface and address of <n> what a packet to it would do: the
 * kernel keeps a stale one, and checks it. Others stay as they are. 0, or -errno, as when there is
 * no such neighbour. Needs CAP_NET_ADMIN.
 */
int lb_neighbour_use(const struct lb_neighbour *n);

#endif
