/* SPDX-License-Identifier: MIT */
/*
 * See terms.h. A reload may replace the pointers that are read here. It frees the old objects only
 * after every worker has ended its event-loop iteration.
 */
#include "tcp/session/terms.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "config/sni_routes.h"
#include "tcp/sockets/tls_relay.h"
#include "tls/backend.h"
#include "tls/tls.h"

void lb_terms_take(struct lb_session *s, struct lb_tls *tls, struct lb_backend_tls *backend_tls)
{
	const struct lb_paths paths = lb_rule_paths(s->served_by->config);

	lb_carrier_keep_off(&s->pair, LB_CARRIER_GRAFT, paths.obstacle[LB_CARRIER_GRAFT]);
	lb_carrier_keep_off(&s->pair, LB_CARRIER_SOCKMAP, paths.obstacle[LB_CARRIER_SOCKMAP]);
	/* A rule keeps its buckets when a reload removes the limit. */
	if (__atomic_load_n(&s->rule->bandwidth_limit, __ATOMIC_RELAXED))
		lb_carrier_keep_off(&s->pair, LB_CARRIER_GRAFT, LB_WHY_LIMITED);
	if (tls || backend_tls)
		lb_carrier_fix(&s->pair, &lb_tls_relay);
	else if (s->rule->same_host || s->served_by->same_host)
		lb_carrier_bypass(&s->pair);
	if (tls && !s->pair.leg[LB_LEG_CLIENT].tls.shaken)
		s->tls = lb_tls_hold(tls);
	if (backend_tls)
		s->backend_tls = lb_backend_tls_hold(backend_tls);
}

void lb_terms_take_rule(struct lb_session *s, const struct lb_router *router)
{
	const struct lb_route_choice *own = lb_router_choice(router, s->rule);

	s->terms = lb_router_terms(router);
	lb_terms_take(s, own->tls, own->backend_tls);
}

void lb_terms_begin(struct lb_session *s)
{
	const struct lb_router *router = lb_terms_router(s);

	s->routed = lb_router_has_routes(router);
	if (!s->routed)
		lb_terms_take_rule(s, router);
}

void lb_terms_renew(struct lb_session *s)
{
	const struct lb_router *router = lb_terms_router(s);

	if (s->routed || lb_router_has_routes(router) || !lb_router_choice(router, s->rule)->tls)
		return;
	lb_tls_free(&s->tls);
	lb_backend_tls_free(&s->backend_tls);
	lb_terms_take_rule(s, router);
}

void lb_terms_recall_hello(const struct lb_session *s, struct lb_client_hello *ret,
			   uint8_t alpn[1 + UINT8_MAX])
{
	const unsigned char *agreed;
	unsigned int len;

	SSL_get0_alpn_selected(s->pair.leg[LB_LEG_CLIENT].tls.ssl, &agreed, &len);
	*ret = (struct lb_client_hello){.alpn = alpn, .alpn_len = len ? 1 + len : 0};
	snprintf(ret->name, sizeof(ret->name), "%s", s->sni ? s->sni : "");
	alpn[0] = (uint8_t)len;
	if (len)
		memcpy(alpn + 1, agreed, len);
}

/* Returns the route for <pre>. NULL: there is none, or the client's data leave it open. */
static const struct lb_route_choice *terms_find(const struct lb_router *router,
						const struct lb_preread *pre)
{
	const struct lb_route_choice *route;

	if (!pre->hello && !lb_config_routes_by_order(lb_router_config(router)))
		return NULL;
	return lb_router_find(router, pre, &route) == LB_ROUTING_FOUND ? route : NULL;
}

static const struct lb_route_choice *terms_route_by_handshake(const struct lb_session *s,
							      const struct lb_router *router)
{
	const struct lb_direction *dir = &s->pair.dir[LB_LEG_CLIENT];
	struct lb_client_hello hello;
	uint8_t alpn[1 + UINT8_MAX];
	const struct lb_preread pre = {.client = &s->client,
				       .hello = &hello,
				       .data = (const uint8_t *)dir->held,
				       .len = dir->held_end,
				       .decrypted = s->routes_decrypted};

	lb_terms_recall_hello(s, &hello, alpn);
	/* Without routes, the session has not kept the client's name. */
	return s->routed ? terms_find(router, &pre) : NULL;
}

/* Without a handshake, all that the client has sent is still in its socket. */
static const struct lb_route_choice *terms_route_by_socket(const struct lb_session *s,
							   const struct lb_router *router)
{
	uint8_t *data = (uint8_t *)s->env->carrier.scratch, first[LB_PREREAD_BYTES];
	ssize_t n =
		recv(s->pair.leg[LB_LEG_CLIENT].watch.fd, data, LB_CLIENT_HELLO_WIRE_MAX, MSG_PEEK);
	size_t len = n > 0 ? (size_t)n : 0, need;
	struct lb_preread pre = {
		.client = &s->client, .data = first, .len = MIN(len, sizeof(first))};
	struct lb_client_hello hello;
	int err;

	memcpy(first, data, pre.len);
	err = lb_client_hello_read(data, len, &hello, &need);
	pre.hello = err ? NULL : &hello;
	pre.may_be_hello = err == -EAGAIN;
	return terms_find(router, &pre);
}

/* Gives the session the terms of <router>, if these would have led its client to the same place. */
static void terms_catch_up(struct lb_session *s, const struct lb_router *router)
{
	const SSL *ssl = s->pair.leg[LB_LEG_CLIENT].tls.ssl;
	const struct lb_route_choice *now = lb_router_choice(router, s->rule);

	s->terms_seen = lb_router_terms(router);
	if (lb_router_has_routes(router))
		now = ssl ? terms_route_by_handshake(s, router) : terms_route_by_socket(s, router);
	if (!now || now->rule != s->served_by || !now->tls != !ssl ||
	    !now->backend_tls != !s->backend_tls ||
	    (ssl && !lb_tls_accepts_client(now->tls, ssl, s->sni ? s->sni : "")))
		return;
	s->terms = s->terms_seen;
	lb_backend_tls_free(&s->backend_tls);
	if (now->backend_tls)
		s->backend_tls = lb_backend_tls_hold(now->backend_tls);
}

enum lb_terms_verdict lb_terms_judge(struct lb_session *s, const struct lb_backend *b)
{
	uint32_t asked = __atomic_load_n(&b->entry->terms, __ATOMIC_RELAXED);
	const struct lb_router *router;

	if (asked <= s->terms)
		return LB_TERMS_GOOD;
	router = lb_terms_router(s);
	if (lb_router_terms(router) < asked)
		return LB_TERMS_CHANGING;
	if (lb_router_terms(router) != s->terms_seen)
		terms_catch_up(s, router);
	return asked <= s->terms ? LB_TERMS_GOOD : LB_TERMS_OUTDATED;
}

static bool terms_backend_has_left(const struct lb_session *s)
{
	return __atomic_load_n(&s->backend->out, __ATOMIC_RELAXED) & LB_BACKEND_LEFT;
}

void lb_terms_renew_header(struct lb_session *s)
{
	enum lb_proxy_protocol newest = s->served_by->config->proxy_protocol;

	if (!s->backend || !terms_backend_has_left(s))
		s->header_out = (uint8_t)newest;
}

static void terms_renew_backend_tls(struct lb_session *s)
{
	const struct lb_route_choice *newest = lb_router_choice(lb_terms_router(s), s->served_by);

	/* The new settings are not meant for a backend that the reload has removed. */
	if (!newest || !newest->backend_tls || terms_backend_has_left(s))
		return;
	lb_backend_tls_free(&s->backend_tls);
	s->backend_tls = lb_backend_tls_hold(newest->backend_tls);
}

void lb_terms_connected(struct lb_session *s)
{
	if (s->rule->same_host || s->served_by->same_host || s->backend->same_host)
		lb_carrier_bypass(&s->pair);
	if (s->backend_tls)
		terms_renew_backend_tls(s);
}
