/* SPDX-License-Identifier: MIT */
/*
 * What a session keeps of its rule from its beginning. A reload may turn TLS or `sni` on or off,
 * but a client that speaks TLS must not be taken for one that does not, nor its decrypted data go
 * to a backend that expects TLS. Worker's thread only.
 */
#ifndef LB_TCP_SESSION_TERMS_H
#define LB_TCP_SESSION_TERMS_H

#include "tcp/session/session.h"

/* Notes what the rule says now. The first stage calls this when the client was accepted. */
void lb_terms_begin(struct lb_session *s);
/*
 * The session has connected to its backend. Meanwhile a reload may have brought same_host_bypass
 * into force for one of the two connections.
 */
void lb_terms_connected(struct lb_session *s);

#endif
