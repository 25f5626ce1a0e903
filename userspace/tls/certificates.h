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
	bool is_strict;                        /* there is no default certificate */
	int64_t expiry, staple_expiry;         /* the earliest of all; 0: none */
	uint8_t digest[LB_FILES_DIGEST_BYTES]; /* of the contents of all files */
};

/*
 * Reads the certificates of <config> within a load (cache.h), and adds their files to <expiries>.
 * They must meet the security level of <ctx>. Returns 0, -EINVAL with *problem filled in, or
 * -ENOMEM; <c> needs lb_tls_certificates_fini() in any case.
 */
int lb_tls_certificates_load(struct lb_tls_certificates *c, SSL_CTX *ctx,
			     const struct lb_tls_config *config, struct lb_expiries *expiries,
			     struct lb_tls_problem *problem);
/* Makes <ctx> choose among <c> in each handshake. <c> must last as long as these handshakes. */
void lb_tls_certificates_use(const struct lb_tls_certificates *c, SSL_CTX *ctx);
void lb_tls_certificates_fini(struct lb_tls_certificates *c);

/* Whether a client that asks for <name> (NULL: for none) can get a certificate. */
bool lb_tls_certificates_serve(const struct lb_tls_certificates *c, const char *name);

#endif
