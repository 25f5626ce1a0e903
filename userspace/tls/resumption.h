/* SPDX-License-Identifier: MIT */
/*
 * Until when a TLS session may be resumed. A resumption verifies no certificate, and OpenSSL gives
 * each new ticket of TLS 1.3 a whole lifetime. So a session gets a fixed end, which all its tickets
 * inherit (RFC 8446, 4.6.1). It ends after one lifetime, or earlier when a certificate or a
 * revocation list of the peer's chain expires.
 */
#ifndef LB_TLS_RESUMPTION_H
#define LB_TLS_RESUMPTION_H

#include <stdbool.h>

#include <openssl/ssl.h>

/* Gives the sessions of <ctx> an end. A server then resumes none after it. */
void lb_tls_resumption_limit(SSL_CTX *ctx);
/* Whether <session> has passed its end. A client must ask this before it offers a session. */
bool lb_tls_resumption_has_ended(SSL_SESSION *session);

#endif
