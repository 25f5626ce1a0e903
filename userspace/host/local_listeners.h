/* SPDX-License-Identifier: MIT */
/*
 * Where rules listen on addresses that no interface has, but a route makes local (`ip route add
 * local`). Such a route may have too many addresses to list them as addresses.h does.
 *
 * A policy rule or a longer prefix may lead some of these addresses to another host. So this list
 * suits only a program that leaves the last word to the host's stack.
 */
#ifndef LB_HOST_LOCAL_LISTENERS_H
#define LB_HOST_LOCAL_LISTENERS_H

#include <lb/nat_route.h>

#include "host/addresses.h"

/* All zero is an empty list. */
struct lb_local_listeners {
	/* In the order of lb_local_listeners_compare(). The longest matching prefix counts. */
	struct lb_local_listener {
		struct lb_nat_local_key key;
		struct lb_nat_local value;
	} * all;
	size_t count;
	bool too_many; /* there are more than LB_NAT_LISTENERS_MAX, so the list is empty */
};

/* Reads the local routes, and finds the parts of them where <rules> listen. 0 or -errno. */
int lb_local_listeners_find(const struct lb_own_listeners *rules, struct lb_local_listeners *ret);
void lb_local_listeners_free(struct lb_local_listeners *l);

/* Orders two struct lb_local_listener by their keys, with longer prefixes first. */
int lb_local_listeners_compare(const void *one, const void *other);

#endif
