/* SPDX-License-Identifier: MIT */
/*
 * What flows say about their backend when no ICMP error comes. A flow that is served is to UDP what
 * a successful connect is to TCP: it ends an ejection and `failing`, and counts for
 * lb_backend_served().
 */
#include <sys/param.h>

#include <lb/flow.h>

#include "backend/balance/sticky.h"
#include "rule/limits/client_key.h"
#include "udp/internal.h"
#include "udp/target.h"

/*
 * Silence says nothing for this time after a failure. A backend may send only one ICMP error a
 * second (net.ipv4.icmp_ratelimit), and ARP reports a missing host every 3 seconds.
 */
#define DOUBT_NS 4000000000ull

static uint64_t passive_last_ns(const struct lb_udp_entry *e, unsigned int leg)
{
	return __atomic_load_n(&lb_udp_flow_of(e)->side[leg].last_ns, __ATOMIC_RELAXED);
}

/* The backend of <e> has worked at <ns>. */
static void passive_served(struct lb_udp_entry *e, uint64_t ns)
{
	lb_causes_connected(e->backend, ns);
	if (e->served)
		return;
	e->served = true;
	if (e->sticky)
		lb_sticky_prove(e->sticky, e->backend);
	__atomic_fetch_add(&e->backend->served_udp, 1, __ATOMIC_RELAXED);
	/* An answer from before the last failure proves nothing. */
	if ((lb_backend_is_only_ejected(e->backend) || lb_backend_probation(e->backend)) &&
	    !__atomic_load_n(&e->backend->causes.failed_ns, __ATOMIC_RELAXED))
		lb_rule_recovered(e->rule, e->backend);
}

void lb_udp_heard(struct lb_udp_entry *e)
{
	uint64_t ns = passive_last_ns(e, LB_LEG_BACKEND);

	if (ns > lb_udp_answered_ns(e->backend))
		__atomic_store_n(&e->backend->answered_ns, ns, __ATOMIC_RELAXED);
	lb_udp_silence_answered(e, ns);
	passive_served(e, ns);
}

void lb_udp_unrefused(struct lb_udp_entry *e)
{
	uint64_t failed_ns = __atomic_load_n(&e->backend->causes.failed_ns, __ATOMIC_RELAXED);
	uint64_t asked_ns = passive_last_ns(e, LB_LEG_CLIENT);

	if (!lb_udp_flow_of(e)->answers && !e->stay.failing_ns &&
	    (!failed_ns || asked_ns > failed_ns + DOUBT_NS))
		passive_served(e, asked_ns);
}

/*
 * Servers drop nonsense without a word, and its senders may be forged. So open questions count only
 * if the backend has answered no client since <asked_ns>, and then once for each client, unless
 * silence.h blames the backend.
 */
static enum lb_udp_blame passive_unanswered(const struct lb_udp_entry *e, uint64_t asked_ns)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_addr client = lb_udp_client_of(f);
	uint32_t awaited = (uint32_t)lb_udp_state(f);
	enum lb_udp_blame blame;

	if (!awaited || lb_udp_port_may_be_closed(e) ||
	    MAX(lb_udp_answered_ns(e->backend), passive_last_ns(e, LB_LEG_BACKEND)) >= asked_ns)
		return LB_UDP_BLAME_UNKNOWN;
	blame = lb_udp_silence_note(e);
	lb_causes_flow_failed(e->backend, "questions get no answer");
	lb_rule_failed(e->rule, e->backend, LB_FAILURE_RESET,
		       blame == LB_UDP_BLAME_BACKEND ? 0 : lb_client_hash(&client));
	return blame;
}

void lb_udp_timed_out(const struct lb_udp_entry *e)
{
	(void)passive_unanswered(e, passive_last_ns(e, LB_LEG_CLIENT));
}

bool lb_udp_still_waits(const struct lb_udp_entry *e)
{
	uint64_t idle_ns = e->rule->config->timeouts.idle_ms * 1000000ull;
	uint64_t answered_ns = passive_last_ns(e, LB_LEG_BACKEND);
	uint64_t now_ns = lb_loop_now_ns(e->udp->loop);
	/* The flow has not been idle, so a question has followed its last answer by then. */
	uint64_t asked_ns = answered_ns ? answered_ns + idle_ns : lb_udp_flow_of(e)->begin_ns;

	return !idle_ns || now_ns < asked_ns + idle_ns ||
	       passive_unanswered(e, now_ns - idle_ns) == LB_UDP_BLAME_UNKNOWN;
}
