/* SPDX-License-Identifier: MIT */
/* The addresses that processes listen on, from the kernel's socket diagnosis. */
#ifndef LB_HOST_LISTENING_H
#define LB_HOST_LISTENING_H

#include <stdbool.h>
#include <sys/types.h>

#include "base/addr.h"

/*
 * 0 with *ret, or -errno. *ret is true when a socket of the same family listens at <addr>, or where
 * it overlaps with <addr>, as at 0.0.0.0 with the same port.
 */
int lb_listening_find(const struct lb_addr *addr, bool *ret);
/*
 * The same for <protocol>, IPPROTO_TCP or IPPROTO_UDP. Sockets at an address for which <is_ours>
 * returns true do not count.
 */
int lb_listening_find_other(const struct lb_addr *addr, int protocol,
			    bool (*is_ours)(const void *arg, const struct lb_addr *at),
			    const void *arg, bool *ret);

/*
 * Calls <fn> for each listening TCP socket or each bound UDP socket, with its user. A socket that
 * takes clients of both families is reported for each. 0 or -errno.
 */
int lb_listening_each(int protocol, void (*fn)(void *arg, const struct lb_addr *at, uid_t uid),
		      void *arg);

/*
 * Lets the next daemon bind the port of the bound UDP socket <fd> with SO_REUSEPORT, or ends that.
 * The socket also gets a mark, because other programs of the same user may have that option too.
 */
void lb_listening_offer(int fd, bool on);
/* Whether all UDP sockets that overlap with <addr> have that mark, or are ours as above. */
bool lb_listening_is_offered(const struct lb_addr *addr,
			     bool (*is_ours)(const void *arg, const struct lb_addr *at),
			     const void *arg);

/*
 * Calls <fn> with the name of each abstract Unix socket, which it may change. <ours>: the socket
 * belongs to our user, or the kernel does not tell. 0 or -errno.
 */
int lb_listening_names(void (*fn)(void *arg, char *name, bool ours), void *arg);

#endif
