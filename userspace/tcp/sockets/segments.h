/* SPDX-License-Identifier: MIT */
/*
 * Limits the segment size (MSS) that we announce to our peers. A graft forwards each segment as it
 * came, so neither peer may send larger ones than the path to the other peer carries. The MSS of lo
 * or of jumbo frames would be too large. The limit must be set before the handshake. Any thread.
 */
#ifndef LB_TCP_SOCKETS_SEGMENTS_H
#define LB_TCP_SOCKETS_SEGMENTS_H

#include "backend/pool.h"

/*
 * The MSS that backends have announced lately, by listening port; ports that are a multiple of
 * LB_SEGMENTS_PORTS apart share an entry. A backend announces less when the path to one client has
 * turned out to have a small MTU: the backend's kernel stores that MTU for our address, so for all
 * clients, for ten minutes (ip_rt_update_pmtu, ipv4_default_advmss). Meanwhile we announce no more
 * than that to our clients, or none could be grafted. Any thread.
 */
#define LB_SEGMENTS_PORTS 64u
struct lb_segments {
	uint64_t said[LB_SEGMENTS_PORTS]; /* atomic: (valid until, ms) << 16 | mss; 0: none */
};

/* The MSS that a listening socket announces to its clients. */
struct lb_segments_promise {
	int first; /* by the routes, when the socket began to listen; 0: not read yet */
	int now;
};

/* The MSS that the routes to all backends of <pool> carry now. */
int lb_segments_carried(struct lb_pool *pool);
/* Limits the MSS that listening socket <fd> announces to its clients to <mss>. */
void lb_segments_limit_clients(int fd, int mss);
/* A backend behind listening port <port> takes only <mss>, which is less than a client was told. */
void lb_segments_lower(struct lb_segments *s, uint16_t port, int mss);
/* Sets the MSS for the next clients of <fd>, which listens on <port>, to what backends take now. */
void lb_segments_follow(const struct lb_segments *s, uint16_t port, int fd,
			struct lb_segments_promise *promise);
/*
 * Limits the MSS for the backend that <fd> will connect to, to what the client at <client_fd>
 * takes.
 */
void lb_segments_limit_backend(int fd, int client_fd);

#endif
