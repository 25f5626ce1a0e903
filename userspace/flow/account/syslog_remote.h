/* SPDX-License-Identifier: MIT */
/*
 * A syslog server on the network. Messages have the form of RFC 3164: one in each datagram, or over
 * TCP each ended by a newline (RFC 6587, 3.4.2). Nothing here blocks. One thread at a time.
 */
#ifndef LB_ACCOUNT_SYSLOG_REMOTE_H
#define LB_ACCOUNT_SYSLOG_REMOTE_H

#include <poll.h>
#include <sys/types.h>

#include "config/syslog.h"

struct lb_syslog_remote;

/* Opens no socket and looks up no name yet. Returns 0 or -ENOMEM. */
int lb_syslog_remote_new(struct lb_syslog_remote **ret, const struct lb_syslog_server *server,
			 int facility);
/* Lines that the server has not acknowledged are lost. Does nothing for NULL inside. */
void lb_syslog_remote_free(struct lb_syslog_remote **r);

/*
 * Connects if need be, and sends what is held. Returns 0 when the server takes lines, -EAGAIN when
 * that is not known yet, or another -errno: call again later.
 */
int lb_syslog_remote_flush(struct lb_syslog_remote *r);
/*
 * Takes whole lines from the <len> bytes at <text>, and returns the number of their bytes. Errors
 * are those of lb_syslog_remote_flush(), and -EMSGSIZE when the first line is too long.
 */
ssize_t lb_syslog_remote_write(struct lb_syslog_remote *r, const char *text, size_t len);

/* Sets what to wait for before the next flush, and returns the longest wait in ms; -1: any. */
int lb_syslog_remote_wait(const struct lb_syslog_remote *r, struct pollfd *ret);
/* The number of lines that were taken, and that a TCP server has yet to acknowledge. */
size_t lb_syslog_remote_held(const struct lb_syslog_remote *r);
/* The number of datagrams that ICMP has reported as lost since the last call. */
uint64_t lb_syslog_remote_take_lost(struct lb_syslog_remote *r);
/* Whether the server has failed lately, so that success means little yet. */
bool lb_syslog_remote_is_doubted(const struct lb_syslog_remote *r);
/* Why the server has no address; NULL: it has one. */
const char *lb_syslog_remote_cause(const struct lb_syslog_remote *r);

#endif
