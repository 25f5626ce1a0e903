/* SPDX-License-Identifier: MIT */
/*
 * How UDP flows go from one daemon to the next. Only a daemon that serves writes the table and
 * reads the sockets. As in udp.h, <u> is the last worker's shard.
 *
 *                   lb_udp_adopt()           lb_udp_pause()           lb_udp_hand_over()
 *     made, paused ---------------> serves ----------------> paused ---------------> has nothing
 *                                          <----------------
 *                                           lb_udp_resume()
 */
#ifndef LB_UDP_ADOPT_H
#define LB_UDP_ADOPT_H

#include "udp/ports.h"
#include "udp/udp.h"

struct lb_udp_adoption {
	bool orderly; /* the previous daemon has paused, so nothing is half written */
	/* Results. */
	uint32_t adopted; /* flows that go on */
	uint32_t ended;   /* flows that have lost their listener, backend or port */
	uint32_t damaged; /* entries that made no sense */
};

/* Takes <count> sockets of the previous daemon. <u> stays paused, and all workers must run. */
void lb_udp_add_ports(struct lb_udp *u, const struct lb_udp_port_fd *ports, uint32_t count);
/* Takes over all that the table holds, and begins to serve. The listeners must be started. */
void lb_udp_adopt(struct lb_udp *u, struct lb_udp_adoption *a);

/* Both are harmless if <u> is in that state already. Datagrams wait in their sockets. */
void lb_udp_pause(struct lb_udp *u);
void lb_udp_resume(struct lb_udp *u);
/* lb_udp_ports_list(), for a commit. The sockets stay open until lb_udp_resume(). */
uint32_t lb_udp_list_ports(struct lb_udp *u, uint32_t skip, struct lb_udp_port_fd *ret);
/* Forgets all flows, which the next daemon has now, and closes all sockets. */
void lb_udp_hand_over(struct lb_udp *u);

#endif
