/* SPDX-License-Identifier: MIT */
/*
 * UDP in a takeover. The flows stay in their table. The sockets of their ports go to the new
 * daemon, with the datagrams that wait in them. Main thread.
 */
#ifndef LB_UPGRADE_UDP_H
#define LB_UPGRADE_UDP_H

#include "daemon/upgrade/wire.h"
#include "udp/ports.h"

struct lb_service;

/* --- the daemon that serves. Without UDP these do nothing. ------------------------------------ */

/* While UDP is paused, this daemon does not write the table, and datagrams wait. */
void lb_takeover_udp_pause(struct lb_service *s, bool on);
/*
 * Sends the sockets of the ports to <fd>, without the *sent of earlier calls, and adds them to that
 * number. No socket is closed until lb_takeover_udp_pause(false). Returns 0 or -errno.
 */
int lb_takeover_udp_send(struct lb_service *s, int fd, uint32_t *sent);
/* After the commit: forgets the flows if the new daemon has <taken> them, and else ends them. */
void lb_takeover_udp_hand_over(struct lb_service *s, bool taken);

/* --- the new daemon --------------------------------------------------------------------------- */

/* The sockets that have come. All zero: none. */
struct lb_takeover_ports {
	struct lb_udp_port_fd *all;
	uint32_t count; /* in <all> */
	uint32_t taken; /* with those that the worker has */
};

/* Takes the sockets of the message PORTS, as far as <s> has descriptors for them. */
void lb_takeover_udp_take(struct lb_takeover_ports *ports, const struct lb_service *s,
			  struct lb_takeover_message *m);
/* Gives them to the worker. */
void lb_takeover_udp_add(struct lb_takeover_ports *ports, struct lb_service *s);
/* Closes the sockets that the worker has not got. */
void lb_takeover_udp_fini(struct lb_takeover_ports *ports);

#endif
