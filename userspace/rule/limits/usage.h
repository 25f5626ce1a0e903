/* SPDX-License-Identifier: MIT */
/* How much of a connection limit is in use at one moment. */
#ifndef LB_LIMITS_USAGE_H
#define LB_LIMITS_USAGE_H

#include <stdbool.h>
#include <stdint.h>

struct lb_limit_usage {
	uint64_t used;    /* open connections */
	uint32_t max;     /* how many this node allows */
	uint32_t waiting; /* clients in the limit's queue */
	bool shared;      /* <max> is this node's share of the limit of a cluster */
};

/* Whether a new client gets a slot at once. It never overtakes those that wait. */
static inline bool lb_limit_has_capacity(const struct lb_limit_usage *u)
{
	return u->used < u->max && !u->waiting;
}

#endif
