/* SPDX-License-Identifier: MIT */
/*
 * TLS for the connections to the backends of a rule: one OpenSSL context, the authorities that it
 * trusts, and the sessions that can be resumed. Any thread may make one, and use it while it holds
 * a reference.
 */
#ifndef LB_TLS_BACKEND_H
#define LB_TLS_BACKEND_H

#include "config/config.h"
#include "tls/context.h"

struct lb_backend_tls;
struct lb_expiries;

/*
 * Makes the TLS context that <config> describes, with one reference for the caller. <verify> false
 * accepts any certificate, whatever <config> says. Reads files, so no worker may call it. Returns
 * 0, -ENOMEM, or -EINVAL with *problem filled in.
 */
int lb_backend_tls_new(struct lb_backend_tls **ret, const struct lb_backend_tls_config *config,
		       bool verify, struct lb_tls_problem *problem);
/*
 * Checks and reads all that lb_backend_tls_new() would, and returns the same. But *ret has no
 * OpenSSL context, which is expensive, so it cannot make connections.
 */
int lb_backend_tls_try(struct lb_backend_tls **ret, const struct lb_backend_tls_config *config,
		       struct lb_tls_problem *problem);
/* Whether <tls> verifies backends but trusts no authority, so that every handshake will fail. */
bool lb_backend_tls_trusts_nobody(const struct lb_backend_tls *tls);
/* Takes one more reference, as each connection does. Returns <tls>. */
struct lb_backend_tls *lb_backend_tls_hold(struct lb_backend_tls *tls);
/* Drops a reference; the last one frees <*tls>. Does nothing for NULL inside. */
void lb_backend_tls_free(struct lb_backend_tls **tls);

/*
 * Makes a digest of the contents of all files that <config> uses. It includes the system's
 * authorities if they verify the backends. Returns 0 or -ENOMEM.
 */
int lb_backend_tls_digest(const struct lb_backend_tls_config *config,
			  uint8_t digest[LB_FILES_DIGEST_BYTES]);

/*
 * Whether the files are still those whose digest <config> has. Otherwise newer files would be in
 * force, and no later reload would notice a change.
 */
bool lb_backend_tls_has_same_files(const struct lb_backend_tls_config *config);

/* When each of the files expires, but not the system's authorities. */
const struct lb_expiries *lb_backend_tls_expiries(const struct lb_backend_tls *tls);

/* The name of <client> (NULL: none) that its backend is asked for. NULL: there is none. */
const char *lb_backend_tls_clients_name(const struct lb_backend_tls *tls, const SSL *client);
/* Whether a backend is offered a protocol (ALPN) that <client> has chosen. */
bool lb_backend_tls_offers_clients_protocol(const struct lb_backend_tls *tls, const SSL *client);
/*
 * Makes a TLS connection over <fd>, which is connected to <b> at <addr> and stays the caller's. The
 * server name is that of the rule, else the backend's `tls_name`, else its host. `send_name` and
 * `verify_name` say how it is used.
 *
 * Without `alpn`, the connection offers only the protocol that <client> has agreed on, because the
 * bytes of that client are passed on unchanged. <client> is NULL if there is none. Returns NULL
 * without memory.
 */
SSL *lb_backend_tls_open(struct lb_backend_tls *tls, int fd, const struct lb_backend_config *b,
			 const struct lb_addr *addr, const SSL *client);
/*
 * The same for a health check, which has no client. <name> is the server name. <protocol> is
 * offered (ALPN) and has less than 256 bytes; NULL: those of `alpn`.
 */
SSL *lb_backend_tls_open_check(struct lb_backend_tls *tls, int fd, const struct lb_addr *addr,
			       const char *name, const char *protocol);
/* Lets the handshake succeed with any certificate. The caller must ask the next function then. */
void lb_backend_tls_defer_trust(SSL *ssl);
/* After the handshake: why the backend's certificate is not trusted; NULL: there is no reason. */
const char *lb_backend_tls_distrust(const SSL *ssl);
/* After a failed handshake: whether a certificate has come, and is not trusted. */
bool lb_backend_tls_rejects_certificate(const SSL *ssl);
/*
 * Whether the backend speaks the protocol (ALPN) that it was offered. To be called after the
 * handshake.
 */
bool lb_backend_tls_agrees(const SSL *ssl, const SSL *client);

#endif
