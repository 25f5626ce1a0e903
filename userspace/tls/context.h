/* SPDX-License-Identifier: MIT */
/*
 * What the client side and the server side of TLS have in common: OpenSSL contexts with the same
 * basic options, certificates, keys and authorities from PEM files, and short texts for errors.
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
 * The files of a certificate and its private key, and their keys in the configuration, for
 * messages.
 */
struct lb_tls_identity {
	const char *cert_key, *cert;
	const char *key_key, *key; /* key NULL: the private key is in the file of the certificate */
};

/*
 * Creates a context of <method> with the common options: no renegotiation, no compression, and
 * buffers that are freed while idle. policy.h sets the versions. NULL: there is no memory.
 */
SSL_CTX *lb_tls_context_new(const SSL_METHOD *method);

/*
 * Loads certificate, chain and private key from <files>. Returns 0, -EINVAL with *problem filled
 * in, or -ENOMEM.
 */
int lb_tls_context_identify(SSL_CTX *ctx, const struct lb_tls_identity *files,
			    struct lb_tls_problem *problem);
/*
 * Trusts peers whose certificate is signed by an authority in <ca>, unless <crl> (NULL: none)
 * revokes it. The authority that has issued the certificate is enough; those above it may be
 * missing in <ca>. With <crl>, every authority of a chain in <ca> needs its revocation list there.
 * Returns 0, -EINVAL with *problem filled in, or -ENOMEM.
 */
int lb_tls_context_trust(SSL_CTX *ctx, const char *ca_key, const char *ca, const char *crl_key,
			 const char *crl, struct lb_tls_problem *problem);

/*
 * Returns the names of the authorities that <ctx> trusts, for the clients to choose a certificate
 * by. Free the list with sk_X509_NAME_pop_free(). NULL: there is no memory.
 */
STACK_OF(X509_NAME) * lb_tls_context_authorities(SSL_CTX *ctx);

/*
 * Reads the file <path> into *data, which the caller frees. Not for secrets, because *data is not
 * erased. Returns 0, -EINVAL with *problem filled in and <key> as its key, or -ENOMEM.
 */
int lb_tls_context_read(const char *key, const char *path, unsigned char **data, long *size,
			struct lb_tls_problem *problem);
/* Reads parameters for DHE from the PEM file <path> into *ret. Returns the same. */
int lb_tls_context_read_dh(const char *key, const char *path, EVP_PKEY **ret,
			   struct lb_tls_problem *problem);

/*
 * Computes a digest of the contents of <paths>, which may include NULLs, and of which files cannot
 * be read. Equal digests mean equal files. Returns 0 or -ENOMEM.
 */
int lb_tls_context_digest(const char *const *paths, size_t count,
			  uint8_t digest[LB_FILES_DIGEST_BYTES]);
/* The same, but the new digest also covers what <digest> has covered. */
int lb_tls_context_digest_more(const char *const *paths, size_t count,
			       uint8_t digest[LB_FILES_DIGEST_BYTES]);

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
