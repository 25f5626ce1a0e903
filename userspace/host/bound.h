/* SPDX-License-Identifier: MIT */
/*
 * Lets a listener on one address stand beside a listener on all addresses of the same port. The
 * kernel binds the second only if both allow it, and then cannot tell our sockets from those of
 * other programs. So a start or a reload lists the daemon's sockets here, and opens listeners on
 * all addresses last: until the other one exists, such a socket would take its clients.
 */
#ifndef LB_HOST_BOUND_H
#define LB_HOST_BOUND_H

#include <stdbool.h>
#include <stddef.h>

#include "base/addr.h"

/* The daemon's listening sockets of one protocol. All zero but <protocol> is an empty list. */
struct lb_bound {
	int protocol; /* IPPROTO_TCP or IPPROTO_UDP */
	struct lb_bound_socket {
		struct lb_addr addr;
		int fd; /* borrowed */
	} * all;
	size_t count;
	bool out_of_memory;
};

/* Adds a socket to the struct lb_bound at <bound>. It fits the functions that visit listeners. */
void lb_bound_add(void *bound, const struct lb_addr *addr, int fd);
void lb_bound_free(struct lb_bound *b);
/* Returns a socket for exactly <addr> whose lb_hidden_port() is <via>, or -ENOENT. */
int lb_bound_find(const struct lb_bound *b, const struct lb_addr *addr, int via);

/*
 * Prepares the sockets of <b> for a new one at <addr>. Returns 0 if none of them overlaps with it,
 * and 1 if some do: call lb_bound_close_up() after bind(2). Errors are -EADDRINUSE if another
 * program listens there and <exclusive> is set, -EXDEV as for lb_bound_check_devices(), -ENOMEM.
 */
int lb_bound_make_room(const struct lb_bound *b, const struct lb_addr *addr, bool exclusive);
void lb_bound_close_up(const struct lb_bound *b, const struct lb_addr *addr);
/* Whether only sockets of <b> and those that another daemon offers are at the UDP <addr>. */
bool lb_bound_is_offered(const struct lb_bound *b, const struct lb_addr *addr);

/*
 * Checks a listener at <addr> with the socket <fd>, or with a new one (-1). Returns -EXDEV if it is
 * on all addresses and would get clients of another listener, which is bound to a device. The
 * kernel's programs know a rule by its address alone. Otherwise returns 0.
 */
int lb_bound_check_devices(const struct lb_bound *b, const struct lb_addr *addr, int fd);

/* strerror(3) for a listener that could not be opened; <err> is negative. */
const char *lb_bound_explain(int err);

#endif
