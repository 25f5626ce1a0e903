/* SPDX-License-Identifier: MIT */
/*
 * What the client side and the server side of TLS have in common: OpenSSL contexts with the same
 * basic options, and short texts for errors.
 *
 * A context does not change after its creation, so any thread may create connections from it. Files
 * are read at start and when the configuration is reloaded, never by a worker.
 */
#ifndef LB_TLS_CONTEXT_H
#define LB_TLS_CONTEXT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <openssl/ssl.h>

#include "config/config.h"
#include "tls/heard.h"

/*
 * Why a context cannot be created: the key of the configuration that is at fault, and the reason.
 */
struct lb_tls_problem {
	const char *key; /* such as "cert" or "client_ca"; NULL: the block as a whole */
	size_t item;     /* index in `certificates`; SIZE_MAX: not in that list */
	char text[512];
};

#define LB_TLS_PROBLEM_NONE ((struct lb_tls_problem){.item = SIZE_MAX})

/* Fills in *problem, empties OpenSSL's error queue, and returns -EINVAL. */
int lb_tls_context_complain(struct lb_tls_problem *problem, const char *key, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/*
 * Creates a context of <method> with the common options: no renegotiation, no compression, and
 * buffers that are freed while idle. policy.h sets the versions. NULL: there is no memory.
 */
SSL_CTX *lb_tls_context_new(const SSL_METHOD *method);

/*
 * To be called after the handshake. From then on heard->control counts the peer's control messages
 * (KeyUpdate, new tickets). The code that reads payload resets it to 0, because a peer that sends
 * many control messages and no payload misbehaves. A FIN without close_notify then looks like one
 * with it; only heard->goodbye tells them apart.
 */
void lb_tls_context_watch(SSL *ssl, struct lb_tls_heard *heard);
/* Whether the peer's stream has ended between two records, not in the middle of one. */
bool lb_tls_context_is_between_records(const SSL *ssl);
#define LB_TLS_CONTROL_MAX 32u

/*
 * Returns in a few words why a call on <ssl> failed, as a static string. Empties OpenSSL's error
 * queue.
 */
const char *lb_tls_context_error(SSL *ssl);
/* Like lb_tls_context_error(), for the <code> of ERR_peek_error() after the handshake. */
const char *lb_tls_context_error_text(unsigned long code);
/*
 * Whether a call failed because the peer's stream ended without close_notify. To be called before
 * lb_tls_context_error().
 */
bool lb_tls_context_is_truncated(void);

/*
 * Frees <ssl>, which may be NULL, without sending anything to the peer. Its session can still be
 * resumed.
 */
void lb_tls_context_release_ssl(SSL *ssl);

#endif
