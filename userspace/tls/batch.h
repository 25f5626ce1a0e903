/* SPDX-License-Identifier: MIT */
/*
 * Sends several TLS records with one system call. OpenSSL writes each record by itself, and each
 * write costs a pass through the network stack. A batch takes the place of a connection's socket,
 * and collects what OpenSSL writes.
 *
 * A connection has a batch only until its socket has accepted all of it. SSL_free() frees it too.
 * An alert that OpenSSL writes meanwhile goes to the end of the batch.
 */
#ifndef LB_TLS_BATCH_H
#define LB_TLS_BATCH_H

#include <stddef.h>

#include <openssl/ssl.h>

/* The most payload of one record, in bytes. */
#define LB_TLS_RECORD_BYTES (16u * 1024u)

/*
 * Encrypts <data>, or its beginning, into a new batch. Does nothing if <ssl> has a batch already,
 * if <data> fits into one record, or if there is no memory for a batch. Returns 1, or the result of
 * the SSL_write_ex() that has failed. Not for connections with kTLS.
 */
int lb_tls_batch_fill(SSL *ssl, const char *data, size_t len);
/*
 * Sends the batch of <ssl> to its socket <fd>. Returns 0 if no batch is left, -EAGAIN if the socket
 * is full, or another -errno. In each case, *payload is the payload of the records whose last byte
 * this call has sent. It reaches the batch's total only when no batch is left.
 */
int lb_tls_batch_send(SSL *ssl, int fd, size_t *payload);

#endif
