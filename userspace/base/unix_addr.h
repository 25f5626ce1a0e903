/* SPDX-License-Identifier: MIT */
/*
 * Backends on unix sockets. Their texts are "unix:/path", "unix:@name" for an abstract socket, and
 * "unix:@name@" for one whose name is filled up with zero bytes, as HAProxy's `abns@` does.
 *
 * A path does not fit into a struct lb_addr. So such an address has the family AF_UNIX, no port,
 * and a hash of its text in place of an IPv6 address; it is the same in every process. The text is
 * known while lb_unix_addr_hold() holds it. Any thread.
 */
#ifndef LB_BASE_UNIX_ADDR_H
#define LB_BASE_UNIX_ADDR_H

#include <string.h>

#include "base/addr.h"

#define LB_UNIX_PREFIX "unix:"

/* Whether <text> means a unix socket, well-formed or not. "unix:80" is a host and a port. */
static inline bool lb_unix_is_meant(const char *text)
{
	return !strncmp(text, LB_UNIX_PREFIX "/", 6) || !strncmp(text, LB_UNIX_PREFIX "@", 6);
}

static inline bool lb_addr_is_unix(const struct lb_addr *a)
{
	return a->sa.sa_family == AF_UNIX;
}

/* 0, or -EINVAL with *ret untouched. A path or name has 1 to 107 bytes, and no blanks. */
int lb_unix_addr_parse(const char *text, struct lb_addr *ret);

/* Keeps <text>, from which <a> was parsed, until lb_unix_addr_put(). 0 or -ENOMEM. */
int lb_unix_addr_hold(const struct lb_addr *a, const char *text);
void lb_unix_addr_put(const struct lb_addr *a);
/* Writes the text of <a>, or "-" if it is not held. Returns <buf>. */
const char *lb_unix_addr_format(const struct lb_addr *a, char buf[LB_ADDR_STR_MAX]);

/*
 * Returns a non-blocking socket that is connected to <a>, or -errno. -EAGAIN: the server's backlog
 * is full, and no event tells when it has space again. -ELOOP: see lb_unix_forbid().
 */
int lb_unix_connect(const struct lb_addr *a);
/* After -EAGAIN, returns the pause before the next try of a connect that has waited so long. */
uint64_t lb_unix_pause_ms(uint64_t waited_ms, uint64_t seed);
/*
 * Keeps lb_unix_connect() from the daemon's admin socket at <path>, and from the sockets of older
 * daemons beside it, also where a link leads there.
 */
void lb_unix_forbid(const char *path);

#endif
