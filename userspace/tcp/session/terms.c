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

void lb_terms_take_rule(struct lb_session *s)
{
	lb_terms_take(s, __atomic_load_n(&s->rule->tls, __ATOMIC_ACQUIRE),
		      __atomic_load_n(&s->rule->backend_tls, __ATOMIC_ACQUIRE));
}

void lb_terms_begin(struct lb_session *s)
{
	s->routed = __atomic_load_n(&s->rule->router, __ATOMIC_ACQUIRE);
	if (!s->routed)
		lb_terms_take_rule(s);
}

void lb_terms_connected(struct lb_session *s)
{
	if (s->rule->same_host || s->served_by->same_host || s->backend->same_host)
		lb_carrier_bypass(&s->pair);
}
