/* SPDX-License-Identifier: MIT */
/* The keys that `tls` and `backend_tls` share, for originals that use OpenSSL as we do. */
#ifndef LB_IMPORT_TLS_POLICY_H
#define LB_IMPORT_TLS_POLICY_H

#include "tools/lb-import/output.h"

/* A set of versions has the bit 1 << n for TLS 1.n. */
#define LB_TLS_ALL_VERSIONS    0xfu
#define LB_TLS_MODERN_VERSIONS 0xcu

/* A text that is "" stands for the default of OpenSSL on the host. */
struct lb_tls_policy {
	bool for_clients;
	unsigned int versions;
	const char *ciphers; /* up to TLS 1.2 */
	const char *suites;  /* of TLS 1.3 */
	const char *groups;
};

/* Writes <policy> into the block <tls>. <s> is the statement that has set the versions. */
void lb_tls_policy_write(struct lb_node *tls, const struct lb_stmt *s,
			 const struct lb_tls_policy *policy);
/* Writes the lifetime of sessions, if <tls> resumes any. <s> has set it; NULL: it is a default. */
void lb_tls_policy_set_lifetime(struct lb_node *tls, const struct lb_stmt *s, uint64_t ms);
/* Names the difference if the certificate of a backend must have <name>, and that is an address. */
void lb_tls_policy_check_name(const struct lb_stmt *s, const char *name);

#endif
