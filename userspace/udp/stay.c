/* SPDX-License-Identifier: MIT */
/* See stay.h. */
#include "udp/stay.h"

#include <errno.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "backend/balance/sticky.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "udp/copy/copy.h"
#include "udp/offload/offload.h"

/* The time limit. Servers of WireGuard and OpenVPN with nothing to say send after 10 seconds. */
#define PATIENCE_NS 15000000000ull
/* An error about a datagram comes within this time. ARP gives up after 3 seconds. */
#define ERROR_DELAY_NS 5000000000ull

#define OUT_OF_SERVICE (LB_BACKEND_LEFT | LB_BACKEND_DOWN | LB_BACKEND_EJECTED)

static uint64_t stay_last_ns(const struct lb_udp_entry *e, unsigned int leg)
{
	return __atomic_load_n(&lb_udp_flow_of(e)->side[leg].last_ns, __ATOMIC_RELAXED);
}

static bool stay_is_conversation(const struct lb_udp_entry *e)
{
	return lb_udp_has_conversations(e->rule) && stay_last_ns(e, LB_LEG_BACKEND);
}

/* --- a backend that is out of service --------------------------------------------------------- */

/* The answer costs a look at all backends, so it holds for all flows of an event-loop iteration. */
static bool stay_has_eligible(struct lb_udp *u, const struct lb_rule *rule)
{
	struct lb_udp_eligible *known = &u->eligible[rule->index % LB_ARRAY_SIZE(u->eligible)];
	uint64_t now_ns = lb_loop_now_ns(u->loop);

	if (known->rule != rule->id || known->at_ns != now_ns)
		*known = (struct lb_udp_eligible){rule->id, now_ns,
						  lb_select_serving(rule->select).tier !=
							  LB_SELECT_NO_TIER};
	return known->any;
}

/* Whether lb.yaml still has the entry of <b>. If <b> has left, its name has lost the address. */
static bool stay_is_configured(const struct lb_backend *b)
{
	bool listed;

	pthread_mutex_lock(&b->pool->lock);
	listed = !lb_list_empty(&b->entry->node);
	pthread_mutex_unlock(&b->pool->lock);
	return listed;
}

/* Whether another rule has given the client of <e> another server. */
static bool stay_is_left_behind(const struct lb_udp_entry *e)
{
	uint64_t server = e->sticky ? __atomic_load_n(&e->sticky->backend, __ATOMIC_RELAXED) : 0;

	return server && e->rule->config->sticky.table &&
	       server != lb_sticky_identity(e->sticky->table, e->backend);
}

enum standing {
	STAY_SERVED,
	STAY_WHILE_ANSWERED,
	STAY_LOST,
};

/* Unless the flow is STAY_SERVED, *reason is what it would end with. */
static enum standing stay_standing(const struct lb_udp_entry *e, enum lb_reason *reason)
{
	const struct lb_backend *b = e->backend;
	uint8_t out = __atomic_load_n(&b->out, __ATOMIC_RELAXED) & OUT_OF_SERVICE;
	bool keeps = e->rule->config->on_down == LB_ON_DOWN_KEEP;

	/* The flows of a backend on probation are its probes. */
	if (lb_backend_probation(b))
		out &= (uint8_t)~LB_BACKEND_EJECTED;
	/* A listener at the flow's port gets its ICMP errors, so only silence shows a failure. */
	if (!out && (stay_is_left_behind(e) || (e->port && e->port->yielded))) {
		*reason = LB_REASON_DRAINED;
		return STAY_WHILE_ANSWERED;
	}
	/* An ejected backend is the last resort while no other is eligible. */
	if (!out || (out == LB_BACKEND_EJECTED && !stay_has_eligible(e->udp, e->rule)))
		return STAY_SERVED;
	*reason = out & LB_BACKEND_LEFT ? LB_REASON_DRAINED : LB_REASON_BACKEND_DOWN;
	if (out & LB_BACKEND_LEFT)
		keeps = (keeps || stay_is_conversation(e)) && stay_is_configured(b);
	else if (out == LB_BACKEND_DOWN && !__atomic_load_n(&b->found_down, __ATOMIC_RELAXED))
		keeps = true; /* its first check is under way, as after a start */
	else if (!keeps)
		keeps = lb_udp_is_between_nodes(e); /* this node may be the one that has failed */
	return keeps ? STAY_WHILE_ANSWERED : STAY_LOST;
}

bool lb_udp_would_move(const struct lb_udp_entry *e)
{
	enum lb_reason reason;

	return stay_standing(e, &reason) != STAY_SERVED;
}

bool lb_udp_lost_backend(const struct lb_udp_entry *e, enum lb_reason *ret)
{
	return stay_standing(e, ret) == STAY_LOST;
}

/*
 * Whether the backend, which is out of service, has been silent for too long. A conversation may
 * pause after a datagram that needs no answer. So its client must ask again in vain, and answers to
 * other clients count too.
 */
static bool stay_has_waited_enough(struct lb_udp_entry *e)
{
	uint64_t asked_ns = stay_last_ns(e, LB_LEG_CLIENT), now_ns = lb_loop_now_ns(e->udp->loop);
	uint64_t answered_ns = stay_last_ns(e, LB_LEG_BACKEND);
	bool converses = stay_is_conversation(e), was_overdue = e->stay.overdue;

	if (converses)
		answered_ns = MAX(answered_ns, lb_udp_answered_ns(e->backend));
	if (answered_ns >= e->stay.silent_ns) {
		e->stay.silent_ns = asked_ns > answered_ns ? now_ns : 0;
		e->stay.overdue = false;
		return false;
	}
	e->stay.overdue = (converses ? asked_ns : now_ns) >= e->stay.silent_ns + PATIENCE_NS;
	if (was_overdue)
		lb_select_end_doubt(e->rule->select, e->backend);
	return was_overdue;
}

/* --- errors of this host or the network ------------------------------------------------------- */

/* Routers send few ICMP errors, so one about any flow of a backend shows that the trouble lasts. */
static uint64_t *stay_last_error_ns(const struct lb_udp_entry *e)
{
	return &e->udp->common->error_ns[e->backend->id % LB_UDP_BACKEND_LISTS];
}

/* A new flow or a single question loses nothing at another backend, so it does not wait. */
static bool stay_is_established(const struct lb_udp_entry *e, int error)
{
	if (e->rule->config->udp.per_datagram || lb_udp_counts_answers(e->rule))
		return false;
	if (e->stay.failing_ns || stay_last_ns(e, LB_LEG_BACKEND))
		return true;
	/* A flow that has moved is older than its time at this backend. */
	if (lb_loop_now_ns(e->udp->loop) > lb_udp_flow_of(e)->begin_ns + ERROR_DELAY_NS)
		return e->served || !e->history;
	return e->served && error != EHOSTUNREACH;
}

bool lb_udp_outlasts(struct lb_udp_entry *e, int error)
{
	/* The kernel may have forwarded the datagram after this iteration began. */
	uint64_t now_ns = lb_clock_ns();

	__atomic_store_n(stay_last_error_ns(e), now_ns, __ATOMIC_RELAXED);
	if (!stay_is_established(e, error))
		return false;
	if (stay_last_ns(e, LB_LEG_BACKEND) >= e->stay.failing_ns)
		e->stay.failing_ns = now_ns;
	return now_ns < e->stay.failing_ns + PATIENCE_NS;
}

/* Without an answer, a datagram that no error follows shows that the trouble is over. */
static void stay_forget_errors(struct lb_udp_entry *e)
{
	if (e->stay.passed_ns <= __atomic_load_n(stay_last_error_ns(e), __ATOMIC_RELAXED))
		e->stay.passed_ns = stay_last_ns(e, LB_LEG_CLIENT);
	else if (lb_loop_now_ns(e->udp->loop) > e->stay.passed_ns + ERROR_DELAY_NS)
		e->stay.failing_ns = 0;
}

/*
 * The kernel's program would go on using an address that this host has lost, and answers may still
 * come to it. So the sockets get the flow, which refuse both until the address is back. A socket
 * with IP_FREEBIND does not check the address.
 */
static bool stay_has_wrong_source(struct lb_udp_entry *e)
{
	bool is_checked = e->carrier == LB_CARRIER_RELAY && !(e->port && e->port->binds_freely);

	if (is_checked || !lb_udp_lost_source(e, LB_UDP_LOOK_LATELY))
		return lb_udp_source_is_outdated(e);
	lb_udp_offload_close_gates(e);
	return true;
}

bool lb_udp_stays(struct lb_udp_entry *e, enum lb_reason *ret)
{
	enum standing standing = stay_standing(e, ret);

	if (standing == STAY_SERVED)
		e->stay.silent_ns = 0;
	else if (standing == STAY_LOST || stay_has_waited_enough(e))
		return false;
	if (e->stay.failing_ns)
		stay_forget_errors(e);
	*ret = LB_REASON_NO_SOURCE;
	return !stay_has_wrong_source(e) || lb_udp_outlasts(e, EADDRNOTAVAIL);
}
