/* SPDX-License-Identifier: MIT */
/*
 * The local ports of flows that this node is going to inherit. A node may get a source back some
 * time before its flows. A new flow with the port of such a flow would get that client's answers.
 *
 * Only hashes are kept, so 100,000 reservations also block a tenth of all other ports. They belong
 * to the process, like the ports of backend/server_ports.h. Without any they take no memory.
 */
#ifndef LB_UDP_COPY_RESERVED_H
#define LB_UDP_COPY_RESERVED_H

#include <lb/udp.h>

#include "flow/copy.h"

/*
 * Replaces the reservation <old> by one for the flow of <copy>, and returns that. 0 stands for no
 * reservation, and <copy> may be NULL. Only one thread may call this.
 */
uint32_t lb_udp_reserve(uint32_t old, const struct lb_copy *copy);
/* Whether no new flow may have <key> at its leg 1. Any thread. */
bool lb_udp_is_reserved(const struct lb_udp_key *key);

#endif
