/* SPDX-License-Identifier: MIT */
/*
 * Writes payload and the close_notify to one leg of a pair, with or without TLS. A leg that takes
 * no bytes now is marked as not writable until its next EPOLLOUT. When a write fails, pair->error
 * and pair->detail say why.
 */
#ifndef LB_TCP_SOCKETS_LEG_WRITE_H
#define LB_TCP_SOCKETS_LEG_WRITE_H

#include <errno.h>

#include <openssl/err.h>
#include <openssl/ssl.h>

#include "tcp/sockets/carrier.h"

/*
 * Returns the leg's SSL, with OpenSSL's error queue and errno cleared. Every call of OpenSSL gets
 * its SSL from here, so that both describe that call alone.
 */
static inline SSL *lb_tls_fresh(const struct lb_leg *leg)
{
	ERR_clear_error();
	errno = 0;
	return leg->tls.ssl;
}

/*
 * Writes payload. Returns the bytes that the leg took; 0: it takes none now; -1: it failed. Bytes
 * that TLS did not take must be offered again first and unchanged: OpenSSL has encrypted them
 * already (tls/batch.h).
 */
ssize_t lb_leg_write(struct lb_pair *p, struct lb_leg *leg, const char *data, size_t len);
/*
 * Like lb_leg_write(), for <len> bytes in the pipe with read end <from>. The leg is plain or has
 * kTLS.
 */
ssize_t lb_leg_write_pipe(struct lb_pair *p, struct lb_leg *leg, int from, size_t len);
/* About how many bytes the leg's socket would take now. */
size_t lb_leg_write_space(const struct lb_leg *leg);
/* About how many more bytes it could send to its peer without waiting. */
size_t lb_leg_write_window(const struct lb_leg *leg);
/* Sends the close_notify. 1: it was sent; 0: not yet; -1: the leg failed. */
int lb_leg_write_goodbye(struct lb_pair *p, struct lb_leg *leg);

#endif
