/* SPDX-License-Identifier: MIT */
/*
 * The place of a daemon among those that share their listeners (--share-listeners). Two such
 * daemons may serve in one network namespace for some time, while one replaces the other. They need
 * not see each other's files: each may be in a container of its own.
 *
 * The place decides what both would use otherwise: the names of BPF programs and pins, and the
 * local ports of grafted flows. Main thread.
 */
#ifndef LB_SERVICE_PLACE_H
#define LB_SERVICE_PLACE_H

#include "config/config.h"

/* Number of daemons that have grafts at the same time. */
#define LB_PLACES 2u

struct lb_place {
	int fd; /* the socket whose name shows that the place is taken */
	uint32_t index;
	char name[64]; /* the name of the instance in the kernel; "": the default */
};

/*
 * Takes a free place for <instance>, which may be NULL. While all are taken, it waits for up to a
 * minute for one of the other daemons to end. ret->index is tried first, and is ours already
 * unless ret->fd is -1. Returns 0, or -EBUSY after a message.
 */
int lb_place_take(struct lb_place *ret, const char *instance);
/* Whether a daemon has another place than <p>. */
bool lb_place_has_other(const struct lb_place *p);
/* Gives the place back. Does nothing for a place that was not taken. */
void lb_place_release(struct lb_place *p);

/* Returns <whole> with the part of its ports that belongs to place <index>. */
struct lb_graft_config lb_place_ports(const struct lb_graft_config *whole, uint32_t index);

#endif
