/* SPDX-License-Identifier: MIT */
/*
 * The names in a certificate, as text for people. The certificate's issuer has chosen them, so they
 * may have any bytes. The results are valid UTF-8, in which control characters are written as \1B.
 */
#ifndef LB_TLS_DESCRIBE_H
#define LB_TLS_DESCRIBE_H

#include <openssl/x509.h>

/* Size of a result with its NUL. A longer text ends in "...". */
#define LB_TLS_DESCRIBE_MAX 512

/* Writes a subject or an issuer as RFC 2253 does: "CN=R3,O=Example". Returns <buf>. */
const char *lb_tls_describe_name(const X509_NAME *name, char buf[LB_TLS_DESCRIBE_MAX]);
/*
 * Calls <fn> for each host name, IP address, e-mail address and URI that <cert> is for. If it has
 * none, its common name counts.
 */
void lb_tls_describe_names(const X509 *cert, void (*fn)(void *arg, const char *name), void *arg);

#endif
