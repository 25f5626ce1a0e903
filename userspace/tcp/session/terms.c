/* SPDX-License-Identifier: MIT */
/*
 * See terms.h. A reload may replace the pointers that are read here. It frees the old objects only
 * after every worker has ended its event-loop iteration.
 */
#include "tcp/session/terms.h"

#include "tcp/sockets/tls_relay.h"
#include "tls/backend.h"
#include "tls/tls.h"

void lb_terms_begin(struct lb_session *s)
{
	struct lb_tls *tls = __atomic_load_n(&s->rule->tls, __ATOMIC_ACQUIRE);
	struct lb_backend_tls *backend = __atomic_load_n(&s->rule->backend_tls, __ATOMIC_ACQUIRE);

	s->routed = __atomic_load_n(&s->rule->sni, __ATOMIC_ACQUIRE);
	/* The reload may have come after the pair got its carrier, which cannot change any more. */
	if (s->pair.carrier != &lb_tls_relay)
		return;
	s->tls = tls ? lb_tls_hold(tls) : NULL;
	s->backend_tls = backend ? lb_backend_tls_hold(backend) : NULL;
}

void lb_terms_connected(struct lb_session *s)
{
	if (s->rule->same_host || s->served_by->same_host || s->backend->same_host)
		lb_carrier_bypass(&s->pair);
}
