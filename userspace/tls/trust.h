/* SPDX-License-Identifier: MIT */
/*
 * The authorities that verify peers, and their revocation lists. Equal files share them: see
 * cache.h. The authority that has issued a certificate is enough; those above it may be missing.
 * With revocation lists, every trusted authority of a chain needs one.
 */
#ifndef LB_TLS_TRUST_H
#define LB_TLS_TRUST_H

#include "tls/context.h"

struct lb_tls_trust {
	X509_STORE *store;
	/* What <store> has. Its own list is not for reading, because handshakes sort that. */
	STACK_OF(X509_OBJECT) * objects;
	uint32_t authorities;
	const X509 *last; /* the authority that is the last to expire; NULL: there is none */
};

/* The files, and their keys in the configuration, for messages. */
struct lb_tls_trust_files {
	const char *ca_key, *ca;   /* ca NULL: the system's authorities, without revocation lists */
	const char *crl_key, *crl; /* crl NULL: none */
};

/* *ret is borrowed from the load. Returns 0, -EINVAL with *problem filled in, or -ENOMEM. */
int lb_tls_trust_get(const struct lb_tls_trust **ret, const struct lb_tls_trust_files *files,
		     struct lb_tls_problem *problem);
/* Makes a digest of the contents of <files>. Returns 0 or -ENOMEM. */
int lb_tls_trust_digest(const struct lb_tls_trust_files *files,
			uint8_t digest[LB_FILES_DIGEST_BYTES]);

/*
 * Returns the names of the authorities, for the clients to choose a certificate by. Free the list
 * with sk_X509_NAME_pop_free(). NULL: there is no memory.
 */
STACK_OF(X509_NAME) * lb_tls_trust_names(const struct lb_tls_trust *trust);

#endif
