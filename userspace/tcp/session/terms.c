/* SPDX-License-Identifier: MIT */
/*
 * See terms.h. A reload may replace the pointers that are read here. It frees the old objects only
 * after every worker has ended its event-loop iteration.
 */
#include "tcp/session/terms.h"

#include "tcp/sockets/tls_relay.h"
#include "tls/backend.h"
#include "tls/tls.h"

void lb_terms_take(struct lb_session *s, struct lb_tls *tls, struct lb_backend_tls *backend_tls)
{
	const struct lb_paths paths = lb_rule_paths(s->served_by->config);

	lb_carrier_keep_off(&s->pair, LB_CARRIER_GRAFT, paths.obstacle[LB_CARRIER_GRAFT]);
	lb_carrier_keep_off(&s->pair, LB_CARRIER_SOCKMAP, paths.obstacle[LB_CARRIER_SOCKMAP]);
	/* A rule keeps its buckets when a reload removes the limit. */
	if (s->rule->bandwidth_limit)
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

bool lb_terms_allow(const struct lb_session *s, const struct lb_backend *b)
{
	return __atomic_load_n(&b->terms, __ATOMIC_RELAXED) <= s->terms;
}

static void terms_renew_backend_tls(struct lb_session *s)
{
	const struct lb_route_choice *newest = lb_router_choice(lb_terms_router(s), s->served_by);

	/* The new settings are not meant for a backend that the reload has removed. */
	if (!newest || !newest->backend_tls ||
	    __atomic_load_n(&s->backend->out, __ATOMIC_RELAXED) & LB_BACKEND_LEFT)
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
