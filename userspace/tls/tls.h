/* SPDX-License-Identifier: MIT */
/*
 * TLS with the clients of a rule: the choice of a certificate by name, client authentication, and
 * resumption of sessions. A struct lb_tls does not change after its creation; a reload creates a
 * new one. Any thread may use it while it holds a reference.
 */
#ifndef LB_TLS_TLS_H
#define LB_TLS_TLS_H

#include "config/config.h"
#include "tls/context.h"

struct lb_expiries;
struct lb_tls;
struct lb_tls_secrets;

/*
 * Creates a struct lb_tls from the tls block of <rule>. It also accepts session tickets of <old>
 * (NULL: none) from clients that had to meet the same requirements. If the rule shares its tickets,
 * it accepts those of other nodes that have the same <secrets> (borrowed; NULL: none). Reads files,
 * so workers must not call it. Returns 0 with one reference taken, -EINVAL with *problem filled in,
 * -ENOMEM or -EIO.
 */
int lb_tls_new(struct lb_tls **ret, const struct lb_rule_config *rule, const struct lb_tls *old,
	       struct lb_tls_secrets *secrets, struct lb_tls_problem *problem);
/*
 * Takes a reference, and returns <tls>. A session holds one during the handshake. Its connection
 * holds one until the client has been sent its ticket.
 */
struct lb_tls *lb_tls_hold(struct lb_tls *tls);
/* Drops a reference. The last one frees *tls. Does nothing if *tls is NULL. */
void lb_tls_free(struct lb_tls **tls);

/* Whether <tls> was made of the files whose digest <config> has. */
bool lb_tls_has_same_files(const struct lb_tls *tls, const struct lb_tls_config *config);

/*
 * Creates the server side of a TLS connection over <fd>, which the caller still has to close.
 * Returns NULL if there is no memory.
 */
SSL *lb_tls_accept(struct lb_tls *tls, int fd);
/*
 * Lets the client of <ssl>, which is from lb_tls_accept(), resume only sessions that were bound to
 * the same server <name> (RFC 6066, 3). Returns 0 or -ENOMEM.
 */
int lb_tls_bind_to_name(const struct lb_tls *tls, SSL *ssl, const char *name);
/* Whether <tls> is known to accept every client whose certificate, or none, <than> accepts. */
bool lb_tls_asks_no_more(const struct lb_tls *tls, const struct lb_tls *than);
/*
 * Whether <tls> accepts the client of <ssl>, whose handshake with another context is over. <name>
 * is that of lb_tls_bind_to_name(), or "". A resumed session may lack the client's intermediate
 * certificates. It is then accepted only if the files of authorities are the same as before.
 */
bool lb_tls_accepts_client(const struct lb_tls *tls, const SSL *ssl, const char *name);
/* Whether lb_tls_give_ticket() would send something. */
bool lb_tls_owes_ticket(const SSL *ssl);
/*
 * Sends the client its session ticket, unless it already has one. To be called after the handshake,
 * before anything is written. Returns 1 when done. Otherwise returns what SSL_do_handshake() did:
 * the call has to be repeated, or has failed.
 */
int lb_tls_give_ticket(SSL *ssl);

/* When the first of the certificates expires, in seconds since 1970. */
int64_t lb_tls_expiry(const struct lb_tls *tls);
/* When the first of the OCSP responses expires, in seconds since 1970. 0: there is none. */
int64_t lb_tls_staple_end(const struct lb_tls *tls);
/* When each of the files expires. */
const struct lb_expiries *lb_tls_expiries(const struct lb_tls *tls);

#endif
