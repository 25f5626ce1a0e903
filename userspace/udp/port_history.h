/* SPDX-License-Identifier: MIT */
/*
 * The order in which the flows between two addresses have left their local ports. A history only
 * advises, because several pairs of addresses may share it: the table says which ports are free.
 *
 * The histories are in a file if possible, so the next daemon has them after an upgrade or a crash.
 * Any content of that file is valid. Only the histories in use take memory, four bytes for each
 * port of the range. The caller has the lock of the ports.
 */
#ifndef LB_UDP_PORT_HISTORY_H
#define LB_UDP_PORT_HISTORY_H

#include <stdint.h>

#include <lb/udp.h>

#define LB_UDP_STAMP_TAKEN 1u
#define LB_UDP_STAMP_STEP  2u

struct lb_udp_port_history {
	/* By port: *now when it was left, or 0; plus LB_UDP_STAMP_TAKEN while a flow has it. */
	uint32_t *stamps;
	uint32_t *now;     /* rises by LB_UDP_STAMP_STEP with each port that is left */
	uint32_t taken;    /* the number of ports that flows have */
	uint16_t min, max; /* other ports have no stamp */
};

struct lb_udp_port_histories;

/*
 * Opens the histories of the ports <min> to <max>. The file <fd> is borrowed, and may be empty. It
 * is first written by lb_udp_port_history_of(). Without a usable file the histories are in memory.
 * Returns 0 or -ENOMEM.
 */
int lb_udp_port_histories_open(struct lb_udp_port_histories **ret, int fd, uint16_t min,
			       uint16_t max);
/* Does nothing for NULL inside. */
void lb_udp_port_histories_close(struct lb_udp_port_histories **pall);
/* Returns the history of the addresses of <key>. <from_client>: its own address is a client's. */
struct lb_udp_port_history *lb_udp_port_history_of(struct lb_udp_port_histories *all,
						   struct lb_udp_key key, bool from_client);

/* Both ignore a port outside of the range. */
void lb_udp_port_history_take(struct lb_udp_port_history *h, uint16_t port);
void lb_udp_port_history_release(struct lb_udp_port_history *h, uint16_t port);

/*
 * Returns 1 for the port that was left last, 2 for the one before, and UINT32_MAX for one that was
 * never used. 0: the port is taken, or outside of the range.
 */
static inline uint32_t lb_udp_port_age(const struct lb_udp_port_history *h, uint16_t port)
{
	if (port < h->min || port > h->max || h->stamps[port] & LB_UDP_STAMP_TAKEN)
		return 0;
	return h->stamps[port] ? (*h->now - h->stamps[port]) / LB_UDP_STAMP_STEP + 1 : UINT32_MAX;
}

#endif
