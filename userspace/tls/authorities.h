/* SPDX-License-Identifier: MIT */
/*
 * The files with the authorities that this system trusts, as OpenSSL would look for them: one file,
 * and directories with a link for each certificate. OpenSSL opens the files of a directory when a
 * handshake needs them, which a worker may not do. So they are all read at the start and by
 * reloads.
 */
#ifndef LB_TLS_AUTHORITIES_H
#define LB_TLS_AUTHORITIES_H

#include <stddef.h>

struct lb_tls_authorities {
	char **paths; /* in the same order each time */
	size_t count;
	char **directories; /* those that were searched for links */
	size_t directories_count;
};

/*
 * Lists the files. The environment variables SSL_CERT_FILE and SSL_CERT_DIR count as for every
 * program with OpenSSL. Without them, the system's bundle is enough if there is one. Returns 0 or
 * -ENOMEM; call lb_tls_authorities_fini() in either case.
 */
int lb_tls_authorities_find(struct lb_tls_authorities *a);
void lb_tls_authorities_fini(struct lb_tls_authorities *a);

#endif
