/* SPDX-License-Identifier: MIT */
/*
 * The certificates that a rule presents, and which of them a client gets. They do not change after
 * lb_tls_certificates_load(), so any thread may use them.
 */
#ifndef LB_TLS_CERTIFICATES_H
#define LB_TLS_CERTIFICATES_H

#include "tls/context.h"
#include "tls/names.h"

struct lb_expiries;

/* Start from zeros. */
struct lb_tls_certificates {
	struct lb_tls_certificate *all;
	uint32_t count;
	struct lb_tls_names names;
	bool is_strict;                /* there is no default certificate */
	int64_t expiry, staple_expiry; /* the earliest of all; 0: none */
};

/*
 * Reads the certificates of <config>, adds their files to <expiries>, and makes <ctx> choose among
 * them in each handshake. <c> must last as long as these handshakes. Returns 0, -EINVAL with
 * *problem filled in, or -ENOMEM; <c> needs lb_tls_certificates_fini() in any case.
 */
int lb_tls_certificates_load(struct lb_tls_certificates *c, SSL_CTX *ctx,
			     const struct lb_tls_config *config, struct lb_expiries *expiries,
			     struct lb_tls_problem *problem);
void lb_tls_certificates_fini(struct lb_tls_certificates *c);

/* Whether a client that asks for <name> (NULL: for none) can get a certificate. */
bool lb_tls_certificates_serve(const struct lb_tls_certificates *c, const char *name);

/* Like lb_tls_context_digest(), for all files of all certificates of <config>. */
int lb_tls_certificates_digest(const struct lb_tls_config *config,
			       uint8_t digest[LB_FILES_DIGEST_BYTES]);

#endif
