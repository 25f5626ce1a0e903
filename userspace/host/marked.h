/* SPDX-License-Identifier: MIT */
/*
 * Two lists of addresses that a program keeps in the kernel. A number marks their entries, so that
 * the program finds them after a restart, and leaves those of others alone.
 */
#ifndef LB_HOST_MARKED_H
#define LB_HOST_MARKED_H

#include "base/addr.h"

enum lb_marked_list {
	LB_MARKED_ON_LO,  /* addresses of lo, whose metric is the mark */
	LB_MARKED_ROUTES, /* blackhole routes in the routing table whose number is the mark */
};

/* Calls <fn> for each entry, for some perhaps twice. 0 or -errno. */
int lb_marked_each(enum lb_marked_list list, uint32_t mark,
		   void (*fn)(void *arg, const struct lb_addr *addr), void *arg);
/* Adds or removes an entry. Needs CAP_NET_ADMIN. 0, also if nothing was to do, or -errno. */
int lb_marked_set(enum lb_marked_list list, uint32_t mark, const struct lb_addr *addr,
		  bool present);
/*
 * Removes <addr> from each interface but lo that has it as a network of its own, as a keepalived
 * leaves it when it is killed. Needs CAP_NET_ADMIN. 0 or -errno.
 */
int lb_marked_remove_copies(const struct lb_addr *addr);

#endif
