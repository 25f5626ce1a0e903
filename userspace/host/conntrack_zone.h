/* SPDX-License-Identifier: MIT */
/*
 * Tells a connection that conntrack keeps in another zone than 0 from one that it does not track
 * (NOTRACK). host/conntrack.h finds neither. Any thread.
 */
#ifndef LB_HOST_CONNTRACK_ZONE_H
#define LB_HOST_CONNTRACK_ZONE_H

#include <stdbool.h>

#include "host/tuple.h"

/*
 * Whether any zone has an entry for our connection whose answers arrive with <tuple>. The kernel
 * has to walk its whole table for this. So a search is followed by a pause of 200 times its length,
 * in which every connection gets the same answer.
 */
bool lb_conntrack_zone_has(const struct lb_tuple *tuple);

#endif
