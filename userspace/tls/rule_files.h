/* SPDX-License-Identifier: MIT */
/*
 * All that the files of a `tls` block hold. Within a load (cache.h), the check, the service and all
 * rules that name the same files share it. Any thread may read it.
 */
#ifndef LB_TLS_RULE_FILES_H
#define LB_TLS_RULE_FILES_H

#include "tls/certificates.h"
#include "tls/expiry.h"

struct lb_tls_rule_files {
	struct lb_tls_certificates certificates;
	const struct lb_tls_trust *trust; /* NULL: clients are not asked for a certificate */
	struct lb_expiries expiries;
	uint8_t digest[LB_FILES_DIGEST_BYTES]; /* of the contents of all files */
};

/*
 * Gets the files of <config>, whose certificates must meet the security level of <ctx>. *ret is
 * borrowed from the load. Returns 0, -EINVAL with *problem filled in, or -ENOMEM.
 */
int lb_tls_rule_files_get(const struct lb_tls_rule_files **ret, SSL_CTX *ctx,
			  const struct lb_tls_config *config, struct lb_tls_problem *problem);

#endif
