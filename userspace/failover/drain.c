/* SPDX-License-Identifier: MIT */
/*
 * See drain.h. While a draining backend has flows, a flow iterator visits all flows once in LOOK_MS
 * (flow/visit.h). What it closes, cuts and counts is read when it has ended. This file
 * must never touch a flow outside of such a visit, nor close a flow as idle that has bytes in
 * flight.
 */
#include "failover/drain.h"

#include <errno.h>
#include <stdlib.h>

#include "balance/select.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"
#include "failover/rebalance.h"
#include "failover/standby.h"
#include "rule/sticky.h"
#include "flow/visit.h"
#include "tcp/session/session.h"
#include "flow/snapshot.h"
#include "tcp/table/entries.h"
#include "tcp/table/table.h"
#include "udp/report.h"

#define LOOK_MS 500u
/* Most flows that one lb_drains_end_rule() ends: the main thread waits up to 2 s for them. */
#define ENDING_MAX 16384u
/* A flow without a byte for this time is idle; see drain_idle_ns(). */
#define IDLE_NS 5000000000ull
/* The price of closing a grafted flow: it takes two sockets for a moment, some 200 microseconds. */
#define PRICE_OF_CLOSING (LB_FLOW_ITER_SLICE / 8)

/* The state of one backend's drain, to which lb_backend.drain points. */
struct lb_drain {
	struct lb_list node;
	const struct lb_rule *rule;
	struct lb_backend *backend; /* the drain has a reference to the backend */
	struct lb_forecast forecast;
	uint64_t begun_ms;
	/* atomic: the deadline by lb_clock_ms(), or LB_DRAIN_OPEN, or LB_DRAIN_NEVER */
	uint64_t until_ms;
	bool at_once; /* atomic: the deadline was 0, so idle flows are reset too */
	uint64_t had; /* number of flows when the drain began */
	bool done;    /* the backend has no flow any more, and the log says so */
	/* the flow iterator under way, or the last one, counts the backend from begin to end */
	bool in_iter;
	bool over; /* the drain was ended: free it when no flow iterator can reach it any more */
	/* Flow iterators count in the members below, which are atomic. */
	uint64_t idle;   /* idle flows that the iterator under way has found */
	uint64_t closed; /* idle flows that were closed since the drain began */
	uint64_t cut;    /* flows that were cut at the deadline */
};

/* Kernel flows without a rule; see lb_drains_end_ruleless(). */
struct ruleless {
	struct lb_former_rule *rules;
	size_t count;
	uint64_t other_ms;
	uint64_t since_ms; /* atomic: when their time began; 0: the members above are not set */
	uint64_t last_ms;  /* when the time of the last of <rules> is over */
	bool found;        /* atomic: the flow iterator under way, or the last one, has met one */
};

struct lb_drains {
	struct lb_drains_opts opts;
	struct lb_flow_env **envs;
	struct lb_list drains;
	struct lb_timer look;
	/* flow iterator that is under way, or has ended and is not yet read */
	struct lb_flow_iter *iter;
	bool visited; /* atomic: the flow iterator has ended */
	bool all;     /* atomic: lb_drains_all() has been called */
	struct ruleless ruleless;
};

static void drain_schedule(struct lb_drains *d);

/* --- in the workers --------------------------------------------------------------------------- */

static struct lb_drain *drain_of(const struct lb_backend *b)
{
	return b ? __atomic_load_n(&b->drain, __ATOMIC_ACQUIRE) : NULL;
}

static uint64_t drain_until_ms(const struct lb_drain *drain)
{
	return __atomic_load_n(&drain->until_ms, __ATOMIC_RELAXED);
}

/* How a flow iterator treats one flow. When the daemon ends, it visits flows of all backends. */
struct look {
	struct lb_flow_env *env;
	struct lb_drain *drain; /* NULL: the backend of the flow does not drain */
	uint64_t idle_ns;
	bool closes; /* idle flows are closed */
	bool closed; /* the result: this flow was idle, and is closed */
};

/*
 * Returns after which time without a byte a flow is idle. When the daemon stops, flows of backends
 * that do not drain have half of timeouts.drain_ms, but at least IDLE_NS.
 */
static uint64_t drain_idle_ns(const struct lb_drain *drain, uint64_t drain_ms)
{
	uint64_t half = drain_ms * 500000;

	return drain || half < IDLE_NS ? IDLE_NS : half;
}

static void drain_count_idle(const struct look *l)
{
	if (l->drain)
		__atomic_fetch_add(&l->drain->idle, 1, __ATOMIC_RELAXED);
}

/* Counts a flow that was closed as idle, or is about to be. */
static void drain_count_closed(struct look *l, enum lb_carrier_id carrier)
{
	l->closed = true;
	lb_count(&l->env->account.ends.idle[carrier], 1);
	if (l->drain)
		__atomic_fetch_add(&l->drain->closed, 1, __ATOMIC_RELAXED);
}

static bool drain_is_silent(const struct look *l, const struct lb_flow_snapshot *f)
{
	return lb_loop_now_ns(l->env->carrier.loop) >= f->last_ns + l->idle_ns;
}

static unsigned int drain_check_session(struct lb_session *s, struct look *l)
{
	struct lb_flow_snapshot f;

	lb_snapshot_take(s, &f);
	/*
	 * This adds the flow's bytes to the counters of its backend, from which the forecast is
	 * made.
	 */
	lb_session_count_bytes(s);
	if (!drain_is_silent(l, &f))
		return LB_FLOW_ITER_PRICE_OF_ASKING;
	lb_snapshot_ask(s, &f);
	if (f.busy)
		return LB_FLOW_ITER_PRICE_OF_ASKING;
	if (!l->closes) {
		drain_count_idle(l);
		return LB_FLOW_ITER_PRICE_OF_ASKING;
	}
	drain_count_closed(l, f.carrier);
	lb_session_close(s, LB_REASON_DRAINED, true);
	return LB_FLOW_ITER_PRICE_OF_ASKING;
}

static unsigned int drain_check_graft(uint32_t entry, struct look *l)
{
	struct lb_flow_snapshot f;

	lb_snapshot_take_graft(l->env, entry, &f);
	lb_flow_table_count_bytes(l->env->flow_table, entry);
	if (!drain_is_silent(l, &f) || f.busy)
		return LB_FLOW_ITER_PRICE_OF_ASKING;
	/* If this host lacks the resources to close the flow now, the next visit tries again. */
	if (!l->closes || lb_flow_table_close(l->env->flow_table, entry, LB_REASON_DRAINED)) {
		drain_count_idle(l);
		return l->closes ? PRICE_OF_CLOSING : LB_FLOW_ITER_PRICE_OF_ASKING;
	}
	drain_count_closed(l, f.carrier);
	return PRICE_OF_CLOSING;
}

static unsigned int drain_check(const struct lb_flow_iter_flow *f, struct look *l)
{
	return f->session ? drain_check_session(f->session, l) : drain_check_graft(f->entry, l);
}

/*
 * Ends a flow whose time is over. An idle flow is still closed, because closing many may take
 * longer than they were given, and a reset costs as much. Returns the price.
 */
static unsigned int drain_finish(const struct lb_flow_iter_flow *f, struct look *l)
{
	unsigned int price = f->session ? LB_FLOW_ITER_PRICE_OF_ASKING : PRICE_OF_CLOSING;

	if (l->closes && (!f->session || f->session->carrying))
		(void)drain_check(f, l);
	if (l->closed)
		return price;
	if (l->drain)
		__atomic_fetch_add(&l->drain->cut, 1, __ATOMIC_RELAXED);
	if (f->session)
		lb_session_close(f->session, LB_REASON_DRAINED, false);
	else
		lb_flow_table_end(f->env->flow_table, f->entry, LB_REASON_DRAINED);
	return price;
}

/* Ends a flow whose rule has given it <drain_ms>, which are over. Returns the price. */
static unsigned int drain_finish_with_rule(const struct lb_flow_iter_flow *f, uint64_t drain_ms)
{
	struct look l = {.env = f->env, .idle_ns = drain_idle_ns(NULL, drain_ms), .closes = true};

	return drain_finish(f, &l);
}

static const struct lb_graft_owner *drain_owner_of(const struct lb_flow_iter_flow *f)
{
	return lb_grafts_owner(f->env->carrier.grafts, f->entry);
}

/* Notes a graft without a rule. Returns whether its time is over; then *drain_ms was that time. */
static bool drain_is_ruleless_over(struct ruleless *r, const struct lb_flow_iter_flow *f,
				   uint64_t *drain_ms)
{
	uint32_t hash = lb_graft_table_entry(f->env->carrier.grafts->table, f->entry)->rule_hash;
	uint64_t since_ms = __atomic_load_n(&r->since_ms, __ATOMIC_ACQUIRE);
	size_t i = 0;

	if (!since_ms)
		return false;
	__atomic_store_n(&r->found, true, __ATOMIC_RELAXED);
	while (i < r->count && r->rules[i].hash != hash)
		i++;
	*drain_ms = i < r->count ? r->rules[i].drain_ms : r->other_ms;
	return lb_clock_ms() - since_ms >= *drain_ms;
}

/*
 * A UDP client does not notice that its flow was closed, and may need the same backend after a
 * pause. So a silent flow is only counted as idle, and stays until the deadline.
 */
static unsigned int drain_visit_udp(const struct lb_flow_iter_flow *f)
{
	const struct lb_udp_view v = lb_udp_view(f->udp);
	struct lb_drain *drain = drain_of(v.backend);

	if (!drain)
		return 1;
	if (drain_until_ms(drain) <= lb_clock_ms()) {
		__atomic_fetch_add(&drain->cut, 1, __ATOMIC_RELAXED);
		lb_udp_end(f->udp, LB_REASON_DRAINED, 0);
		return LB_UDP_PRICE_OF_ENDING;
	}
	if (lb_loop_now_ns(f->env->carrier.loop) >= v.last_ns + IDLE_NS)
		__atomic_fetch_add(&drain->idle, 1, __ATOMIC_RELAXED);
	return 1;
}

static unsigned int drain_visit_tcp(struct lb_drains *d, const struct lb_flow_iter_flow *f)
{
	const struct lb_session *s = f->session;
	const struct lb_rule *rule = s ? s->route : drain_owner_of(f)->rule;
	struct look l = {
		.env = f->env,
		.drain = drain_of(s ? s->backend : drain_owner_of(f)->backend),
		.closes = __atomic_load_n(&d->all, __ATOMIC_RELAXED),
	};
	uint64_t drain_ms = rule ? rule->config->timeouts.drain_ms : 0;

	if (!rule && drain_is_ruleless_over(&d->ruleless, f, &drain_ms))
		return drain_finish_with_rule(f, drain_ms);
	if ((!l.drain && !l.closes) || (s && !s->carrying))
		return 1;
	l.idle_ns = drain_idle_ns(l.drain, drain_ms);
	if (l.drain && drain_until_ms(l.drain) <= lb_clock_ms()) {
		l.closes = !__atomic_load_n(&l.drain->at_once, __ATOMIC_RELAXED);
		return drain_finish(f, &l);
	}
	if (l.drain && drain_until_ms(l.drain) != LB_DRAIN_NEVER)
		l.closes = true;
	return drain_check(f, &l);
}

static unsigned int drain_visit(void *arg, const struct lb_flow_iter_flow *f)
{
	return f->udp ? drain_visit_udp(f) : drain_visit_tcp(arg, f);
}

/* One call of lb_drains_end_rule(). */
struct ending {
	const struct lb_rule *rule;
	uint64_t found; /* atomic: flows of the rule */
	bool spared;    /* atomic: a route with a longer drain_ms has flows */
};

static unsigned int drain_visit_ending(void *arg, const struct lb_flow_iter_flow *f)
{
	const struct lb_rule *route;
	struct ending *e = arg;

	/* UDP has no close, so lb_workers_cut() ends these flows. */
	if (f->udp)
		return 0;
	route = f->session ? f->session->route : drain_owner_of(f)->rule;
	if (!route || !lb_rule_is(route, e->rule->id))
		return 1;
	if (route->config->timeouts.drain_ms > e->rule->config->timeouts.drain_ms) {
		__atomic_store_n(&e->spared, true, __ATOMIC_RELAXED);
		return 1;
	}
	if (__atomic_fetch_add(&e->found, 1, __ATOMIC_RELAXED) >= ENDING_MAX)
		return 1;
	return drain_finish_with_rule(f, e->rule->config->timeouts.drain_ms);
}

static void drain_on_visited(void *arg);

/*
 * Called in a worker's thread when the flow iterator has ended. If no message can be posted,
 * drain_on_look() notices the end.
 */
static void drain_done(void *arg)
{
	struct lb_drains *d = arg;

	__atomic_store_n(&d->visited, true, __ATOMIC_RELEASE);
	(void)lb_loop_post(d->opts.loop, drain_on_visited, d);
}

/* --- in the watching thread ------------------------------------------------------------------- */

static uint64_t drain_bytes_of(const struct lb_backend *b)
{
	return __atomic_load_n(&b->counts.bytes[0], __ATOMIC_RELAXED) +
	       __atomic_load_n(&b->counts.bytes[1], __ATOMIC_RELAXED);
}

static uint64_t drain_closed_of(const struct lb_drain *drain)
{
	return __atomic_load_n(&drain->closed, __ATOMIC_RELAXED);
}

static uint64_t drain_cut_of(const struct lb_drain *drain)
{
	return __atomic_load_n(&drain->cut, __ATOMIC_RELAXED);
}

static void drain_free(struct lb_drain *drain)
{
	lb_list_remove(&drain->node);
	lb_pool_put(&drain->backend);
	free(drain);
}

static void drain_log_done(const struct lb_drain *drain)
{
	uint64_t closed = drain_closed_of(drain), were_cut = drain_cut_of(drain),
		 gone = closed + were_cut, ended = drain->had > gone ? drain->had - gone : 0;

	lb_info("rule %s: backend %s is drained after %.1f s: of %s %" PRIu64
		" ended by %s, %" PRIu64 " %s idle and closed, %" PRIu64 " %s cut",
		drain->rule->config->name, LB_ENTRY_TEXT(drain->backend->entry),
		(double)(lb_clock_ms() - drain->begun_ms) / 1000, LB_COUNTED(drain->had, "flow"),
		ended, lb_plural(ended, "itself", "themselves"), closed,
		lb_plural(closed, "was", "were"), were_cut, lb_plural(were_cut, "was", "were"));
}

/* Whether the backend may still get connections of its sticky clients. */
static bool drain_has_sticky_clients(const struct lb_drain *drain)
{
	struct lb_sticky *t = lb_rule_sticky(drain->rule);

	return t && !(drain->backend->out & LB_BACKEND_LEFT) &&
	       lb_sticky_uses(t, drain->backend->identity, lb_clock_ms());
}

/* Resets all flows now, not at the next visit: their clients move to another server together. */
static void drain_cut_all(const struct lb_drains *d, struct lb_drain *drain)
{
	uint64_t had = lb_backend_active(drain->backend), left;

	lb_resets_cut(d->opts.resets, drain->backend, true, LB_REASON_DRAINED);
	left = lb_backend_active(drain->backend);
	__atomic_fetch_add(&drain->cut, had > left ? had - left : 0, __ATOMIC_RELAXED);
}

/* From the deadline on, the sticky clients of the backend get other ones. */
static void drain_move_sticky_clients(const struct lb_drains *d, struct lb_drain *drain)
{
	const struct lb_sticky_filter its = {.backends = &drain->backend->identity,
					     .backends_count = 1};
	struct lb_sticky *t = lb_rule_sticky(drain->rule);
	uint64_t now = lb_clock_ms();
	struct lb_select *held = NULL;

	if (!t || drain->until_ms > now || drain->backend->out & LB_BACKEND_LEFT)
		return;
	if (lb_sticky_joins_all(&drain->rule->config->sticky) && drain_has_sticky_clients(drain))
		held = lb_select_hold(drain->rule->select);
	if (lb_sticky_clear(t, &its, now))
		lb_select_look_again(drain->rule->select);
	if (held)
		drain_cut_all(d, drain);
	lb_select_resume(held);
}

static void drain_update(struct lb_drain *drain)
{
	struct lb_backend *b = drain->backend;
	uint64_t flows = lb_backend_active(b), now = lb_clock_ms();

	/*
	 * The bytes are complete only if the flow iterator has counted the backend from begin to
	 * end. Bytes that are missing now would look like a burst the next time.
	 */
	if (drain->in_iter)
		lb_forecast_feed(&drain->forecast, now, flows,
				 __atomic_load_n(&drain->idle, __ATOMIC_RELAXED),
				 drain_bytes_of(b));
	if (drain->done || drain->over || flows || drain_has_sticky_clients(drain))
		return;
	drain->done = true;
	if (drain->had)
		drain_log_done(drain);
}

/*
 * Whether the backend has left the pool. A drain that is done must not hold such a backend any
 * longer.
 */
static bool drain_has_left(const struct lb_drain *drain)
{
	return __atomic_load_n(&drain->backend->out, __ATOMIC_RELAXED) & LB_BACKEND_LEFT;
}

/* Takes the drain off its backend. A flow iterator that is under way may still use it. */
static void drain_detach(struct lb_drain *drain)
{
	drain->over = true;
	__atomic_store_n(&drain->backend->drain, NULL, __ATOMIC_RELEASE);
	__atomic_store_n(&drain->backend->drain_until_ms, 0, __ATOMIC_RELAXED);
}

static bool drain_is_at_work(const struct lb_drain *drain)
{
	return !drain->done && !drain->over;
}

static void drain_on_visited(void *arg)
{
	struct lb_drains *d = arg;
	struct lb_list *node = d->drains.next, *next;

	if (!__atomic_exchange_n(&d->visited, false, __ATOMIC_ACQ_REL))
		return;
	lb_flow_iter_free(&d->iter);
	for (; node != &d->drains; node = next) {
		struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);

		next = node->next;
		drain_update(drain);
		if (drain->done && !drain->over && drain_has_left(drain))
			drain_detach(drain);
		if (drain->over)
			drain_free(drain);
	}
	drain_schedule(d);
}

static void drain_visit_flows(struct lb_drains *d)
{
	const struct lb_flow_iter_opts opts = {.visit = drain_visit, .done = drain_done, .arg = d};

	lb_list_for_each (node, &d->drains) {
		struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);

		if (drain_is_at_work(drain))
			drain_move_sticky_clients(d, drain);
		drain->in_iter = true;
		__atomic_store_n(&drain->idle, 0, __ATOMIC_RELAXED);
	}
	__atomic_store_n(&d->ruleless.found, false, __ATOMIC_RELAXED);
	/* A worker that cannot be asked now is asked by the next flow iterator. */
	(void)lb_flow_iter_start(&d->iter, d->envs, d->opts.workers_count, &opts);
}

static void drain_visit_now(void *arg)
{
	struct lb_drains *d = arg;

	if (!d->iter)
		drain_visit_flows(d);
	drain_schedule(d);
}

static void drain_on_look(struct lb_timer *t)
{
	struct lb_drains *d = lb_container_of(t, struct lb_drains, look);

	if (d->iter)
		drain_on_visited(d); /* drain_done() may have found no memory for its message */
	else
		drain_visit_flows(d);
	drain_schedule(d);
}

static uint64_t drain_left_ms(const struct lb_drain *drain, uint64_t now)
{
	if (drain->until_ms >= LB_DRAIN_OPEN)
		return LB_DRAIN_NEVER;
	return drain->until_ms > now ? drain->until_ms - now : 0;
}

/* Whether flows without a rule may be left. The previous daemon adds some until it has ended. */
static bool drain_has_ruleless(const struct ruleless *r, uint64_t now)
{
	return __atomic_load_n(&r->since_ms, __ATOMIC_ACQUIRE) &&
	       (now < r->last_ms + 2ull * LOOK_MS || __atomic_load_n(&r->found, __ATOMIC_RELAXED));
}

/*
 * Starts the timer for the next visit, soon enough for the next deadline. None is needed while no
 * draining backend has flows.
 */
static void drain_schedule(struct lb_drains *d)
{
	uint64_t now = lb_clock_ms(), ms = LB_DRAIN_NEVER;

	if (__atomic_load_n(&d->all, __ATOMIC_RELAXED) || drain_has_ruleless(&d->ruleless, now))
		ms = LOOK_MS;
	lb_list_for_each (node, &d->drains) {
		const struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);
		uint64_t left = drain_left_ms(drain, now);

		if (!drain_is_at_work(drain))
			continue;
		if (ms > LOOK_MS)
			ms = LOOK_MS;
		if (left && left < ms)
			ms = left;
	}
	if (ms != LB_DRAIN_NEVER)
		lb_timer_start(d->opts.loop, &d->look, ms);
	else
		lb_timer_stop(d->opts.loop, &d->look);
}

/* --- interface -------------------------------------------------------------------------------- */

static int drain_add(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b,
		     struct lb_drain **ret)
{
	struct lb_drain *drain = calloc(1, sizeof(*drain));

	if (!drain)
		return -ENOMEM;
	drain->rule = rule;
	drain->backend = lb_pool_hold(b);
	drain->begun_ms = lb_clock_ms();
	drain->until_ms = LB_DRAIN_NEVER;
	lb_list_append(&d->drains, &drain->node);
	__atomic_store_n(&b->drain, drain, __ATOMIC_RELEASE);
	*ret = drain;
	return 0;
}

static void drain_log_begin(const struct lb_drain *drain, uint64_t ms)
{
	char when[64] = "none is ever cut";

	if (ms < LB_DRAIN_OPEN)
		(void)snprintf(when, sizeof(when), "what is left in %.1f s is cut",
			       (double)ms / 1000);
	lb_info("rule %s: backend %s drains: it has %s; %s", drain->rule->config->name,
		LB_ENTRY_TEXT(drain->backend->entry), LB_COUNTED(drain->had, "flow"), when);
}

int lb_drain_begin(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b,
		   uint64_t ms, bool quietly)
{
	struct lb_drain *drain = drain_of(b);
	uint64_t now = lb_clock_ms();
	uint64_t until = ms < LB_DRAIN_OPEN - now ? now + ms : ms;
	int err = drain ? 0 : drain_add(d, rule, b, &drain);
	struct lb_select *held;

	if (err)
		return err;
	held = ms || !lb_backend_active(b) ? NULL : lb_standby_hold_for_leave(rule, b);
	lb_select_mark_only(rule->select, b, LB_BACKEND_DRAINS, true);
	lb_rebalance_now(rule);
	/*
	 * Count the flows after the mark: from here on there are no new ones. Flows that this drain
	 * has closed or cut before count too.
	 */
	if (drain->had < lb_backend_active(b) + drain_closed_of(drain) + drain_cut_of(drain))
		drain->had = lb_backend_active(b) + drain_closed_of(drain) + drain_cut_of(drain);
	drain->done = !lb_backend_active(b) && !drain_has_sticky_clients(drain);
	__atomic_store_n(&drain->at_once, !ms, __ATOMIC_RELAXED);
	__atomic_store_n(&drain->until_ms, until, __ATOMIC_RELAXED);
	__atomic_store_n(&b->drain_until_ms, until >= LB_DRAIN_OPEN ? 0 : until, __ATOMIC_RELAXED);
	drain_move_sticky_clients(d, drain);
	if (!quietly)
		drain_log_begin(drain, ms);
	if (held)
		drain_cut_all(d, drain);
	lb_select_resume(held);
	drain_visit_now(d);
	return 0;
}

bool lb_drain_end(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b)
{
	struct lb_drain *drain = drain_of(b);

	if (!drain)
		return false;
	drain_detach(drain);
	lb_select_mark_only(rule->select, b, LB_BACKEND_DRAINS, false);
	lb_rebalance_now(rule);
	lb_info("rule %s: backend %s drains no more, after %.1f s; it has %s", rule->config->name,
		LB_ENTRY_TEXT(b->entry), (double)(lb_clock_ms() - drain->begun_ms) / 1000,
		LB_COUNTED(lb_backend_active(b), "flow"));
	if (!d->iter)
		drain_free(drain);
	drain_schedule(d);
	return true;
}

int lb_drain_follow(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b)
{
	bool drains = __atomic_load_n(&b->out, __ATOMIC_RELAXED) & LB_BACKEND_DRAINS;
	const struct lb_timeouts_config *t = &rule->config->timeouts;

	if (!drains || drain_of(b))
		return 0;
	/*
	 * The backend may have flows already: grafts of an earlier daemon, or flows from before it
	 * left the pool and came back. Without flows the drain is not worth a line in the log.
	 */
	return lb_drain_begin(d, rule, b, t->has_drain_ms ? t->drain_ms : LB_DRAIN_OPEN,
			      !lb_backend_active(b));
}

void lb_drain_leave(struct lb_drains *d, struct lb_backend *b)
{
	struct lb_drain *drain = drain_of(b);

	if (!drain || !drain->done)
		return;
	drain_detach(drain);
	if (!d->iter)
		drain_free(drain);
}

void lb_drains_all(struct lb_drains *d)
{
	__atomic_store_n(&d->all, true, __ATOMIC_RELAXED);
	/* If no message can be posted, idle flows stay until their deadline. */
	(void)lb_loop_post(d->opts.loop, drain_visit_now, d);
}

bool lb_drains_end_rule(struct lb_drains *d, const struct lb_rule *rule)
{
	struct ending e = {.rule = rule};
	const struct lb_flow_iter_opts opts = {.visit = drain_visit_ending, .arg = &e};
	struct lb_flow_iter *iter;

	(void)lb_flow_iter_start(&iter, d->envs, d->opts.workers_count, &opts);
	lb_flow_iter_free(&iter);
	if (e.found > ENDING_MAX || e.spared)
		return false;
	/* This needs no memory, and also logs the grafts that have just ended. */
	lb_workers_cut(d->opts.workers, d->opts.workers_count, LB_FLOWS_OF_RULE(rule->id),
		       LB_REASON_DRAINED);
	return true;
}

void lb_drains_end_ruleless(struct lb_drains *d, struct lb_former_rule *rules, size_t count,
			    uint64_t other_ms)
{
	struct ruleless *r = &d->ruleless;
	uint64_t now = lb_clock_ms();

	r->rules = rules;
	r->count = count;
	r->other_ms = other_ms;
	r->last_ms = now;
	for (size_t i = 0; i < count; i++)
		if (now + rules[i].drain_ms > r->last_ms)
			r->last_ms = now + rules[i].drain_ms;
	__atomic_store_n(&r->since_ms, now, __ATOMIC_RELEASE);
	/* If no message can be posted, these flows stay until they end. */
	(void)lb_loop_post(d->opts.loop, drain_visit_now, d);
}

bool lb_drain_report(const struct lb_drains *d, const struct lb_backend *b,
		     struct lb_drain_report *ret)
{
	const struct lb_drain *drain = drain_of(b);
	uint64_t now = lb_clock_ms();

	if (!drain)
		return false;
	*ret = (struct lb_drain_report){
		.flows = lb_backend_active(b),
		.forecast = drain->forecast,
		.since_ms = now - drain->begun_ms,
		.cut_in_ms = drain_left_ms(drain, now),
		.closes_idle = drain_until_ms(drain) != LB_DRAIN_NEVER,
		.sticky = !drain->done && drain_has_sticky_clients(drain),
		.closed = drain_closed_of(drain),
		.cut = drain_cut_of(drain),
	};
	return true;
}

/* --- create and free -------------------------------------------------------------------------- */

int lb_drains_new(struct lb_drains **ret, const struct lb_drains_opts *opts)
{
	LB_AUTO(lb_drains_free) struct lb_drains *d = calloc(1, sizeof(*d));

	if (!d)
		return -ENOMEM;
	d->opts = *opts;
	lb_list_init(&d->drains);
	lb_timer_init(&d->look, drain_on_look);
	d->envs = calloc(opts->workers_count + 1, sizeof(struct lb_flow_env *));
	if (!d->envs)
		return -ENOMEM;
	for (uint32_t i = 0; i < opts->workers_count; i++)
		d->envs[i] = lb_worker_env(opts->workers[i]);
	*ret = LB_TAKE_PTR(d);
	return 0;
}

void lb_drains_stop(struct lb_drains *d)
{
	if (d)
		lb_flow_iter_free(&d->iter);
}

void lb_drains_free(struct lb_drains **pd)
{
	struct lb_drains *d = *pd;

	if (!d)
		return;
	*pd = NULL;
	lb_timer_stop(d->opts.loop, &d->look);
	while (!lb_list_empty(&d->drains))
		drain_free(lb_container_of(d->drains.next, struct lb_drain, node));
	free(d->ruleless.rules);
	free(d->envs);
	free(d);
}
