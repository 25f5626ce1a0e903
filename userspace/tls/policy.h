/* SPDX-License-Identifier: MIT */
/* What a handshake may agree on: versions, ciphers, groups and application protocols. */
#ifndef LB_TLS_POLICY_H
#define LB_TLS_POLICY_H

#include "tls/context.h"

/*
 * Both apply a block of lb.yaml to <ctx>. To be called before certificates are loaded, because
 * `ciphers` may set the security level that those must have. Return 0, -EINVAL with *problem
 * filled in, or -ENOMEM.
 */
int lb_tls_policy_for_clients(SSL_CTX *ctx, const struct lb_tls_config *config,
			      struct lb_tls_problem *problem);
int lb_tls_policy_for_backends(SSL_CTX *ctx, const struct lb_tls_policy_config *config,
			       struct lb_tls_problem *problem);

/*
 * Both get a context to which the block was applied, to check files against. It makes no
 * connection, and is borrowed from the load (cache.h). They return the same as the functions above.
 */
int lb_tls_policy_try_for_clients(SSL_CTX **ret, const struct lb_tls_config *config,
				  struct lb_tls_problem *problem);
int lb_tls_policy_try_for_backends(SSL_CTX **ret, const struct lb_tls_policy_config *config,
				   struct lb_tls_problem *problem);

/* Application protocols as ALPN lists them: each name follows a byte with its length. */
struct lb_tls_alpn {
	unsigned char *list; /* for free(3) */
	unsigned int size;
};

/* Each of <names> has 255 bytes at most. Returns 0 or -ENOMEM. */
int lb_tls_alpn_init(struct lb_tls_alpn *alpn, char *const *names, size_t count);

#endif
