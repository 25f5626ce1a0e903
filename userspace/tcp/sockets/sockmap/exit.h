/* SPDX-License-Identifier: MIT */
/*
 * Moves a pair from sockmap back to relay. This is for flows that are about to be handed to another
 * daemon (handover.h), or to be grafted because their node leaves. Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_SOCKMAP_EXIT_H
#define LB_TCP_SOCKETS_SOCKMAP_EXIT_H

#include "tcp/sockets/carrier.h"

#define LB_SOCKMAP_EXIT_MS 100u

/*
 * Tries to take both sockets of the pair out of the map.
 * 0: they are out. The caller then counts the bytes so far and calls lb_sockmap_become_relay(),
 * both in the same event-loop iteration.
 * -EAGAIN: bytes are still on their way inside the kernel. The verdict program is kept from running
 * meanwhile, for LB_SOCKMAP_EXIT_MS at most. The caller tries again soon, or the flow goes on as
 * before.
 * -ECONNABORTED: the flow has lost bytes and was ended.
 */
int lb_sockmap_exit(struct lb_pair *p);
void lb_sockmap_become_relay(struct lb_pair *p);

/*
 * sockmap.c calls this each time it has served the pair. True while verdicts are held up: the pair
 * has to be looked at again soon.
 */
bool lb_sockmap_is_leaving(struct lb_pair *p);

/*
 * Makes the verdict program see bytes that arrived before their socket joined the map: setting
 * SO_RCVLOWAT makes the kernel look at the receive queue (tcp_set_rcvlowat).
 */
void lb_sockmap_check_queues(const struct lb_pair *p);

#endif
