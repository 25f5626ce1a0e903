/* SPDX-License-Identifier: MIT */
/* A certificate with its chain and its private key. Equal files share one: see cache.h. */
#ifndef LB_TLS_IDENTITY_H
#define LB_TLS_IDENTITY_H

#include <openssl/x509v3.h>

#include "tls/context.h"

struct lb_tls_identity {
	X509 *cert;
	STACK_OF(X509) * chain;
	EVP_PKEY *key;
	int key_type;         /* such as EVP_PKEY_RSA */
	int curve;            /* of an ECDSA key, or NID_undef */
	GENERAL_NAMES *names; /* the alternative names of <cert>; NULL: it has none */
	/* Of <cert> and the chain, the first to expire. Times are in seconds since 1970. */
	const X509 *first;
	int64_t end, first_end;
	uint8_t digest[LB_FILES_DIGEST_BYTES]; /* of the file of <cert> */
};

/* The files of an identity, and their keys in the configuration, for messages. */
struct lb_tls_identity_files {
	const char *cert_key, *cert;
	const char *key_key, *key; /* key NULL: the private key is in the file of the certificate */
};

/*
 * Gets the identity in <files>, which must meet the security level of <ctx>. *ret is borrowed from
 * the load. Returns 0, -EINVAL with *problem filled in, or -ENOMEM.
 */
int lb_tls_identity_get(const struct lb_tls_identity **ret, SSL_CTX *ctx,
			const struct lb_tls_identity_files *files, struct lb_tls_problem *problem);

#endif
