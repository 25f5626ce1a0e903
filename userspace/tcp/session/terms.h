/* SPDX-License-Identifier: MIT */
/*
 * What a session keeps of its rule from its beginning. A reload may turn TLS or routes on or off,
 * but a client that speaks TLS must not be taken for one that does not, nor its decrypted data go
 * to a backend that expects TLS. Worker's thread only.
 */
#ifndef LB_TCP_SESSION_TERMS_H
#define LB_TCP_SESSION_TERMS_H

#include "tcp/session/session.h"

/*
 * The first stage calls this when the client was accepted. It notes what the rule says now. With
 * routes, that waits until the client's route is known.
 */
void lb_terms_begin(struct lb_session *s);
/*
 * Notes the paths that s->served_by allows, and holds the TLS contexts, which may be NULL. A
 * session whose route is selected after its handshake comes here twice, first for <tls> alone.
 */
void lb_terms_take(struct lb_session *s, struct lb_tls *tls, struct lb_backend_tls *backend_tls);
/* The same with the contexts that the rule has now. */
void lb_terms_take_rule(struct lb_session *s);
/*
 * The session has connected to its backend. Meanwhile a reload may have brought same_host_bypass
 * into force for one of the two connections.
 */
void lb_terms_connected(struct lb_session *s);

#endif
