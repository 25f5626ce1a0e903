/* SPDX-License-Identifier: MIT */
/*
 * Which pair has which index in the kernel's tables. All workers take their slots from one stack,
 * so all slots can be used however unevenly the flows are spread over the workers.
 */
#ifndef LB_TCP_SOCKETS_SOCKMAP_SLOTS_H
#define LB_TCP_SOCKETS_SOCKMAP_SLOTS_H

#include <stdint.h>

struct lb_pair;
struct lb_sockmap_slots;

/* Creates the slots for <count> pairs. 0 or -ENOMEM. */
int lb_sockmap_slots_new(struct lb_sockmap_slots **ret, uint32_t count);
/* Frees all slots; *ps may be NULL. No pair may be on the sockmap carrier any more. */
void lb_sockmap_slots_free(struct lb_sockmap_slots **ps);

/*
 * Gives a slot to pair <p> of <worker>. *index belongs to its leg 0; leg 1 has the next index. 0,
 * or -ENOSPC when all slots are taken. Worker's thread only.
 */
int lb_sockmap_slots_take(struct lb_sockmap_slots *s, uint32_t worker, struct lb_pair *p,
			  uint32_t *index);
/* Frees the slot of <index>. Only the thread that took the slot may do so. */
void lb_sockmap_slots_put(struct lb_sockmap_slots *s, uint32_t index);
/* Number of slots that are taken. Any thread. */
uint32_t lb_sockmap_slots_used(const struct lb_sockmap_slots *s);
/* Number of all slots, free ones included. */
uint32_t lb_sockmap_slots_count(const struct lb_sockmap_slots *s);
/*
 * The pair whose leg 0 or leg 1 has <index>. NULL: no pair of <worker> has it. Worker's thread
 * only.
 */
struct lb_pair *lb_sockmap_slots_pair(const struct lb_sockmap_slots *s, uint32_t worker,
				      uint32_t index);

#endif
