/* SPDX-License-Identifier: MIT */
/*
 * What a session keeps of its rule from its beginning. A reload may turn TLS or routes on or off,
 * but a client that speaks TLS must not be taken for one that does not, nor its decrypted data go
 * to a backend that expects TLS. Worker's thread only.
 *
 * Nor may a client get the terms of one configuration and a backend of another. A reload changes
 * the backends first and the router last, so new terms never meet an old backend. A session with
 * old terms that is offered a backend with newer ones takes these over, if its client meets them.
 * Otherwise it passes over that backend.
 */
#ifndef LB_TCP_SESSION_TERMS_H
#define LB_TCP_SESSION_TERMS_H

#include "rule/router.h"
#include "tcp/session/session.h"

enum lb_terms_verdict {
	LB_TERMS_GOOD,
	LB_TERMS_OUTDATED,
	LB_TERMS_CHANGING, /* a reload has added the backend, and is about to exchange the router */
};

/* Returns the rule's router. A reload frees it only after the current event-loop iteration. */
static inline const struct lb_router *lb_terms_router(const struct lb_session *s)
{
	return __atomic_load_n(&s->rule->router, __ATOMIC_ACQUIRE);
}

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
/* The same with all that <router>, which has no routes, gives its clients. */
void lb_terms_take_rule(struct lb_session *s, const struct lb_router *router);
/*
 * The client's handshake begins. Without routes the client may have waited since it was accepted,
 * for its PROXY header or for a limit. It gets the newest contexts, if the rule still has TLS and
 * no routes.
 */
void lb_terms_renew(struct lb_session *s);
/* Describes the finished handshake like a ClientHello that offers only the agreed protocol. */
void lb_terms_recall_hello(const struct lb_session *s, struct lb_client_hello *ret,
			   uint8_t alpn[1 + UINT8_MAX]);
/* Whether the session may connect to <b>. It may get newer terms for that. */
enum lb_terms_verdict lb_terms_judge(struct lb_session *s, const struct lb_backend *b);
/* Notes the rule's `proxy_protocol`, unless a reload has removed the session's backend. */
void lb_terms_renew_header(struct lb_session *s);
/*
 * The session has connected to its backend. Meanwhile a reload may have brought same_host_bypass
 * into force for one of the two connections, or changed which certificates of backends to trust.
 */
void lb_terms_connected(struct lb_session *s);

#endif
