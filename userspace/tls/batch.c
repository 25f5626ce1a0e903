/* SPDX-License-Identifier: MIT */
/*
 * See batch.h. A batch is the data of a BIO, which is the connection's BIO for writing while the
 * batch exists. This file must never let a byte of OpenSSL overtake the batch.
 */
#include "tls/batch.h"

#include <errno.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#define RECORDS_MAX 16
/* Space beyond the payload: for the header, tag and padding of each record, and for alerts. */
#define SPARE_BYTES 4096u

struct batch {
	size_t capacity, used, sent; /* of <bytes> */
	unsigned int count;          /* of <records> */
	unsigned int reported;       /* records whose payload the caller has been told of */
	struct {
		size_t end; /* in <bytes> */
		size_t payload;
	} records[RECORDS_MAX];
	char bytes[];
};

static pthread_once_t once = PTHREAD_ONCE_INIT;
static BIO_METHOD *method; /* NULL: there was no memory for it */

/* --- the BIO ---------------------------------------------------------------------------------- */

static int batch_on_write(BIO *bio, const char *data, size_t len, size_t *written)
{
	struct batch *b = BIO_get_data(bio);

	BIO_clear_retry_flags(bio);
	if (len > b->capacity - b->used) {
		BIO_set_retry_write(bio);
		return 0;
	}
	memcpy(b->bytes + b->used, data, len);
	b->used += len;
	*written = len;
	return 1;
}

/* OpenSSL flushes after a key update and after an alert, and needs that to succeed. */
static long batch_on_ctrl(BIO *bio, int cmd, long num, void *ptr)
{
	return cmd == BIO_CTRL_FLUSH;
}

static int batch_on_destroy(BIO *bio)
{
	free(BIO_get_data(bio));
	return 1;
}

static void batch_make_method(void)
{
	method = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "batch");
	if (!method)
		return;
	(void)BIO_meth_set_write_ex(method, batch_on_write);
	(void)BIO_meth_set_ctrl(method, batch_on_ctrl);
	(void)BIO_meth_set_destroy(method, batch_on_destroy);
}

/* --- batches ---------------------------------------------------------------------------------- */

/* Without a batch, a connection reads and writes through the same BIO. */
static struct batch *batch_of(const SSL *ssl)
{
	BIO *bio = SSL_get_wbio(ssl);

	return bio == SSL_get_rbio(ssl) ? NULL : BIO_get_data(bio);
}

/* Gives <ssl> an empty batch for <payload> bytes. NULL: there is no memory. */
static struct batch *batch_begin(SSL *ssl, size_t payload)
{
	struct batch *b = malloc(sizeof(*b) + payload + SPARE_BYTES);
	BIO *bio;

	pthread_once(&once, batch_make_method);
	bio = b && method ? BIO_new(method) : NULL;
	if (!bio) {
		free(b);
		return NULL;
	}
	*b = (struct batch){.capacity = payload + SPARE_BYTES};
	BIO_set_data(bio, b);
	BIO_set_init(bio, 1);
	SSL_set0_wbio(ssl, bio);
	return b;
}

/* Frees the batch, and lets <ssl> write to its socket again. */
static void batch_end(SSL *ssl)
{
	BIO *socket_bio = SSL_get_rbio(ssl);

	(void)BIO_up_ref(socket_bio);
	SSL_set0_wbio(ssl, socket_bio);
}

int lb_tls_batch_fill(SSL *ssl, const char *data, size_t len)
{
	struct batch *b;

	if (len <= LB_TLS_RECORD_BYTES || batch_of(ssl))
		return 1;
	b = batch_begin(ssl, len);
	for (size_t done = 0, n = 0; b && done < len && b->count < RECORDS_MAX; done += n) {
		int r = SSL_write_ex(ssl, data + done, len - done, &n);

		/* RecordPadding of openssl.cnf may fill the batch. OpenSSL keeps that record. */
		if (r != 1)
			return b->count && SSL_get_error(ssl, r) == SSL_ERROR_WANT_WRITE ? 1 : r;
		b->records[b->count].end = b->used;
		b->records[b->count++].payload = n;
	}
	return 1;
}

/* The last record waits for the alerts behind it, so that the caller has a reason to call again. */
static bool batch_has_sent(const struct batch *b, unsigned int record)
{
	return b->sent >= (record + 1 == b->count ? b->used : b->records[record].end);
}

int lb_tls_batch_send(SSL *ssl, int fd, size_t *payload)
{
	struct batch *b = batch_of(ssl);
	ssize_t n;

	*payload = 0;
	if (!b)
		return 0;
	n = send(fd, b->bytes + b->sent, b->used - b->sent, MSG_NOSIGNAL);
	if (n < 0)
		return -errno;
	b->sent += (size_t)n;
	while (b->reported < b->count && batch_has_sent(b, b->reported))
		*payload += b->records[b->reported++].payload;
	if (b->sent < b->used)
		return -EAGAIN;
	batch_end(ssl);
	return 0;
}
