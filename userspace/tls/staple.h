/* SPDX-License-Identifier: MIT */
/*
 * OCSP stapling: a signed statement of an authority that a certificate is not revoked. Another
 * program fetches it into a file. It is sent with the certificate to clients that ask for it (RFC
 * 6066, 8).
 */
#ifndef LB_TLS_STAPLE_H
#define LB_TLS_STAPLE_H

#include "tls/identity.h"

/* Times are in seconds since 1970. */
struct lb_tls_staple {
	unsigned char *data;
	long size;
	int64_t begin;  /* when the response was made */
	int64_t expiry; /* from then on it is no longer sent */
};

/*
 * Gets the OCSP response in <path> (DER) for the certificate of <id>. *ret is borrowed from the
 * load (cache.h). Returns 0, -ENOMEM, or -EINVAL with *problem filled in: the response is
 * malformed, is for another certificate, or does not say that the certificate is good.
 */
int lb_tls_staple_get(const struct lb_tls_staple **ret, const struct lb_tls_identity *id,
		      const char *path, struct lb_tls_problem *problem);
/* Adds the response to the handshake of <ssl>. Returns the result for a status callback. */
int lb_tls_staple_send(const struct lb_tls_staple *s, SSL *ssl);

#endif
