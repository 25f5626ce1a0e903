/* SPDX-License-Identifier: MIT */
/* See graft_watchdog.h. The watchdog must never end a flow that only waits. */
#include "flowtable/check/check.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <net/if.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "flowtable/entries.h"
#include "flowtable/table.h"

/* Most flows whose keys are looked up in a second. A look-up takes a microsecond. */
#define KEYS_PER_SECOND 512u
/*
 * Pause between two comparisons. Flows with bad networks take turns, and of a thousand such flows
 * each gets one.
 */
#define COMPARE_PAUSE_NS 5000000000ull

static struct lb_graft *watchdog_entry(const struct lb_graft_watchdog *w, uint32_t pair)
{
	return lb_graft_table_entry(w->grafts->table, pair);
}

static uint64_t watchdog_now_ns(const struct lb_graft_watchdog *w)
{
	return lb_loop_now_ns(w->loop);
}

/* --- packets that are gone -------------------------------------------------------------------- */

static const char *watchdog_name(uint32_t ifindex, char name[IF_NAMESIZE])
{
	if (!ifindex)
		return "this host";
	return if_indextoname(ifindex, name) ? name : "an interface that is gone";
}

static const char *watchdog_explain(enum lb_graft_stall_cause cause)
{
	switch (cause) {
	case LB_GRAFT_LOST:
		return "both hosts answer, but forwarded packets are lost between them: a filter, "
		       "a firewall, another BPF program or a route may treat them differently";
	case LB_GRAFT_LOSSY:
		return "packets of our own arrive at both hosts, but many forwarded ones are lost: "
		       "a filter, a firewall or another BPF program may treat them differently";
	case LB_GRAFT_KEY_GONE:
		return "its entry in the flow table (lb_graft_v4, lb_graft_v6) was removed";
	default:
		return "one of the hosts answers no packet at all";
	}
}

static void watchdog_tell(struct lb_graft_watchdog *w, uint32_t pair,
			  enum lb_graft_stall_cause cause, uint64_t barred_s)
{
	const struct lb_graft *g = watchdog_entry(w, pair);
	const struct lb_rule *rule = lb_grafts_owner(w->grafts, pair)->rule;
	char in[IF_NAMESIZE], out[IF_NAMESIZE], from[LB_ADDR_STR_MAX], to[LB_ADDR_STR_MAX];
	char more[96] = "";
	struct lb_addr client, backend;

	lb_graft_client(g, &client);
	lb_graft_peer(g, LB_LEG_BACKEND, &backend);
	if (barred_s)
		snprintf(more, sizeof(more),
			 "; acceleration: auto makes no grafts between these interfaces for %u s",
			 (unsigned int)barred_s);
	lb_log(barred_s ? LB_LOG_WARN : LB_LOG_INFO,
	       "a grafted flow %s between %s and %s (rule %s, client %s, backend %s): %s%s",
	       cause == LB_GRAFT_LOSSY ? "loses packets" : "hangs",
	       watchdog_name(g->leg[LB_LEG_BACKEND].ifindex, in),
	       watchdog_name(g->leg[LB_LEG_CLIENT].ifindex, out), rule ? rule->config->name : "-",
	       lb_addr_format(&client, from), lb_addr_format(&backend, to), watchdog_explain(cause),
	       more);
}

/*
 * Whether the flow has lost a key in the program's tables. When there are many flows, each second
 * only some of them are looked up, in turn.
 */
static bool watchdog_is_key_gone(struct lb_graft_watchdog *w, uint32_t pair)
{
	uint64_t flows = __atomic_load_n(&w->grafts->kept, __ATOMIC_RELAXED);
	const struct lb_graft *g = watchdog_entry(w, pair);

	if ((pair + watchdog_now_ns(w) / 1000000000) % (flows / KEYS_PER_SECOND + 1))
		return false;
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_tuple tuple;
		uint32_t index;

		lb_graft_tuple(g, i, &tuple);
		/* The program removes the keys of a flow that has ended. */
		if (lb_graft_table_find(w->grafts->table, &tuple, &index) == -ENOENT &&
		    !lb_graft_has_ended(g))
			return true;
	}
	return false;
}

/*
 * Reports a flow that hangs or loses packets. True when the flow was ended: its peers can connect
 * again, and another forwarding path carries them.
 */
static bool watchdog_report(struct lb_graft_watchdog *w, uint32_t pair,
			    enum lb_graft_stall_cause cause)
{
	uint64_t barred_s;

	if (lb_graft_trust_report(&w->grafts->trust, watchdog_entry(w, pair), cause,
				  watchdog_now_ns(w), &barred_s))
		watchdog_tell(w, pair, cause, barred_s);
	/* The flow goes on: a silent host may come back, and a slow flow is better than none. */
	if (cause == LB_GRAFT_HOST_SILENT || cause == LB_GRAFT_LOSSY)
		return false;
	lb_flow_table_end(w->table, pair, LB_REASON_STALLED);
	return true;
}

static void watchdog_end_comparison(struct lb_graft_watchdog *w,
				    enum lb_graft_compare_result result)
{
	struct lb_graft_stall *stall = &w->stalls[w->compared];
	struct lb_graft_loss *loss = &stall->loss;

	w->compared_ns = watchdog_now_ns(w);
	/* The search for stalls begins anew: it counts packets of the peers, and these have
	 * answered the comparison's packets. */
	stall->since_ms = 0;
	loss->excused_ms = (uint32_t)(watchdog_now_ns(w) / 1000000) | 1;
	loss->told = result == LB_GRAFT_WORSE;
	if (result == LB_GRAFT_WORSE)
		watchdog_report(w, w->compared, LB_GRAFT_LOSSY);
	if (result == LB_GRAFT_CUT_OFF)
		watchdog_report(w, w->compared, LB_GRAFT_LOST);
}

static void watchdog_on_step(struct lb_timer *t)
{
	struct lb_graft_watchdog *w = lb_container_of(t, struct lb_graft_watchdog, compare_step);
	enum lb_graft_compare_result result;

	if (lb_flow_table_next(w->table, w->compared, w->compared + 1) != w->compared) {
		w->compare.g = NULL;
		return;
	}
	result = lb_graft_compare_step(&w->compare, watchdog_now_ns(w));
	if (result == LB_GRAFT_COMPARES)
		lb_timer_start(w->loop, t, LB_GRAFT_COMPARE_STEP_MS);
	else
		watchdog_end_comparison(w, result);
}

/*
 * Begins to compare the flow's losses with those of our own packets. Where `acceleration: auto`
 * makes no grafts, the cause is already known.
 */
static void watchdog_compare(struct lb_graft_watchdog *w, uint32_t pair)
{
	struct lb_graft *g = watchdog_entry(w, pair);

	if (w->compare.g ||
	    (w->compared_ns && watchdog_now_ns(w) < w->compared_ns + COMPARE_PAUSE_NS) ||
	    lb_graft_trust_is_barred(&w->grafts->trust, g, watchdog_now_ns(w)))
		return;
	w->compared = pair;
	lb_graft_compare_begin(&w->compare, g, watchdog_now_ns(w));
	lb_timer_init(&w->compare_step, watchdog_on_step);
	lb_timer_start(w->loop, &w->compare_step, 0);
}

void lb_graft_watchdog_stop(struct lb_graft_watchdog *w)
{
	if (w->compare.g)
		lb_timer_stop(w->loop, &w->compare_step);
	w->compare.g = NULL;
}

/*
 * Whether the backend has sent nothing but its SYN-ACK. A busy server then has no connection yet,
 * and drops the client's data. If it has sent a SYN cookie, it answers a probe with a reset.
 */
static bool watchdog_awaits_accept(const struct lb_graft *g)
{
	const struct lb_graft_leg *client = &g->leg[LB_LEG_CLIENT],
				  *backend = &g->leg[LB_LEG_BACKEND];

	return !backend->bytes && !(backend->flags & LB_GRAFT_FIN) &&
	       backend->ack_max == client->seq_end + client->seq_shift - (uint32_t)client->bytes;
}

/* Checks whether the flow's packets are lost. True when the flow was ended. */
static bool watchdog_check_packets(struct lb_graft_watchdog *w, uint32_t pair)
{
	struct lb_graft_stall *stall = &w->stalls[pair];
	const struct lb_graft *g = watchdog_entry(w, pair);
	bool may_probe = !watchdog_awaits_accept(g);
	enum lb_graft_stall_cause cause =
		may_probe ? lb_graft_look_stalled(g, stall, watchdog_now_ns(w)) : LB_GRAFT_FLOWS;

	if (cause == LB_GRAFT_FLOWS && watchdog_is_key_gone(w, pair))
		cause = LB_GRAFT_KEY_GONE;
	if (cause != LB_GRAFT_FLOWS)
		return watchdog_report(w, pair, cause);
	if (may_probe && lb_graft_look_lossy(g, &stall->loss, watchdog_now_ns(w)))
		watchdog_compare(w, pair);
	return false;
}

/*
 * Probes the peers of a flow whose packets may have bypassed the program: the program was detached
 * from an interface, or another program was attached before it. A peer that our stack has reset in
 * the meantime answers with a reset, which ends the flow. A peer whose packets still bypass the
 * program seems to be silent. True when a probe was sent, or the flow was ended.
 */
static bool watchdog_check_doubted(struct lb_graft_watchdog *w, uint32_t pair)
{
	static const struct lb_timeouts_config soon = {.keepalive_ms = 3000};
	enum lb_graft_life life = lb_graft_look_alive(watchdog_entry(w, pair), &w->pulses[pair],
						      &soon, watchdog_now_ns(w));

	if (life == LB_GRAFT_CLIENT_DEAD || life == LB_GRAFT_BACKEND_DEAD)
		lb_flow_table_end(w->table, pair, LB_REASON_ROUTE);
	return life != LB_GRAFT_LIVES;
}

bool lb_graft_watchdog_look(struct lb_graft_watchdog *w, uint32_t pair,
			    const struct lb_timeouts_config *timeouts)
{
	enum lb_graft_life life;

	if (lb_graft_table_doubts(w->grafts->table, watchdog_entry(w, pair)))
		return watchdog_check_doubted(w, pair);
	if (watchdog_check_packets(w, pair))
		return true;
	life = lb_graft_look_alive(watchdog_entry(w, pair), &w->pulses[pair], timeouts,
				   watchdog_now_ns(w));
	if (life == LB_GRAFT_CLIENT_DEAD || life == LB_GRAFT_BACKEND_DEAD)
		lb_flow_table_end(w->table, pair,
				  life == LB_GRAFT_CLIENT_DEAD ? LB_REASON_RESET_BY_CLIENT
							       : LB_REASON_RESET_BY_BACKEND);
	return life != LB_GRAFT_LIVES;
}

void lb_graft_watchdog_forget(struct lb_graft_watchdog *w, uint32_t pair)
{
	w->pulses[pair] = (struct lb_graft_pulse){};
	w->stalls[pair] = (struct lb_graft_stall){};
}

int lb_graft_watchdog_init(struct lb_graft_watchdog *w, struct lb_flow_table *table,
			   struct lb_grafts *grafts, struct lb_loop *loop)
{
	uint32_t pairs = lb_graft_table_entries(grafts->table);

	w->table = table;
	w->grafts = grafts;
	w->loop = loop;
	w->pulses = calloc(pairs, sizeof(*w->pulses));
	w->stalls = calloc(pairs, sizeof(*w->stalls));
	return w->pulses && w->stalls ? 0 : -ENOMEM;
}

void lb_graft_watchdog_fini(struct lb_graft_watchdog *w)
{
	free(w->stalls);
	free(w->pulses);
}
