/* SPDX-License-Identifier: MIT */
/*
 * Knows the interfaces that join TCP segments so that only a socket takes them well
 * (bpf/graft/joined.h). Linux switches LRO off when it begins to forward (dev_disable_lro). That
 * resets some cards, so this code only logs the command, and must never change an interface.
 *
 * An interface joins if it or one below it has rx-lro or rx-gro-list, or if tc_graft has lately had
 * to cut one of its frames. The latter finds cards that a container cannot see.
 */
#ifndef LB_HOST_OFFLOADS_H
#define LB_HOST_OFFLOADS_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/joined.h>

/* An interface that has no such feature counts for so long after its last joined frame. */
#define LB_OFFLOADS_SEEN_MS 600000u

struct lb_links;
struct lb_offloads;

/* Reads the interfaces. <shared> is the memory of the map lb_graft_joined. 0 or -errno. */
int lb_offloads_open(struct lb_offloads **ret, struct lb_joined *shared);
/* NULL inside is fine. */
void lb_offloads_close(struct lb_offloads **o);

/*
 * Call it every second, and with <new_links> when interfaces have changed. True: lb_offloads_join()
 * has a new answer.
 */
bool lb_offloads_follow(struct lb_offloads *o, bool new_links, uint64_t now_ms);
/* Logs what has changed at the interfaces in <links>. Only for the thread that follows. */
void lb_offloads_log(struct lb_offloads *o, struct lb_links *links);

/* Whether new TCP flows whose packets arrive at <ifindex> need sockets. Any thread. */
bool lb_offloads_join(struct lb_offloads *o, uint32_t ifindex);

#endif
