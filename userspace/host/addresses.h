/* SPDX-License-Identifier: MIT */
/*
 * Where rules listen, one by one: a rule that listens on all addresses of this host stands for each
 * of them. The programs in the kernel need this list. They must never touch packets to an address
 * that is not this host's: those are only routed or bridged through it, whatever their port is.
 */
#ifndef LB_HOST_ADDRESSES_H
#define LB_HOST_ADDRESSES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"

/* The rule of an address that lb_own_listeners_reserve() has added. */
#define LB_OWN_LISTENER_RESERVED (UINT32_MAX - 1)

/* All zero is an empty list. */
struct lb_own_listeners {
	struct lb_own_listener {
		struct lb_addr addr;
		uint32_t rule;
	} * all;
	size_t count;
	bool out_of_memory;
	bool ranges; /* some may stand for a wide range of ports; only the caller sets it */
};

/* Adds a rule that listens at <addr>, which may stand for all addresses. */
void lb_own_listeners_add(struct lb_own_listeners *l, const struct lb_addr *addr, uint32_t rule);
/*
 * Keeps rules that listen on all addresses off <addr>, where another rule listens. Does nothing if
 * <addr> itself stands for all addresses.
 */
void lb_own_listeners_reserve(struct lb_own_listeners *l, const struct lb_addr *addr);
/* Adds all that <other> has. */
void lb_own_listeners_join(struct lb_own_listeners *l, const struct lb_own_listeners *other);
void lb_own_listeners_free(struct lb_own_listeners *l);

/*
 * Finds the single addresses of this host where <rules> listen, sorted. A rule with the exact
 * address comes before one on all addresses. Returns 0 or -errno.
 */
int lb_own_listeners_find(const struct lb_own_listeners *rules, struct lb_own_listeners *ret);

/* How the kernel's table is changed. */
struct lb_own_listeners_ops {
	int (*listen)(void *arg, const struct lb_addr *addr, uint32_t rule); /* 0 or -errno */
	void (*unlisten)(void *arg, const struct lb_addr *addr);
	void *arg;
};

/*
 * Brings the kernel's table from <now> to the addresses where <rules> listen, and updates <now>.
 * Returns 0, or the first -errno; the next call tries again what has failed.
 */
int lb_own_listeners_follow(struct lb_own_listeners *now, const struct lb_own_listeners *rules,
			    const struct lb_own_listeners_ops *ops);

#endif
