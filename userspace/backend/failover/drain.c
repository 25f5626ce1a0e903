/* SPDX-License-Identifier: MIT */
/*
 * See drain.h. While a draining backend has flows, all flows are visited once in LOOK_MS
 * (flow/visit.h). What a visit closes, cuts and counts is read when it has ended. This file
 * must never touch a flow outside of such a visit, nor close a flow as idle that has bytes in
 * flight.
 */
#include "backend/failover/drain.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>

#include "backend/balance/select.h"
#include "backend/failover/rebalance.h"
#include "backend/failover/standby.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"
#include "flow/visit.h"
#include "rule/sticky.h"

#define LOOK_MS 500u
/* Most flows that one lb_drains_end_rule() ends: the main thread waits up to 2 s for them. */
#define ENDING_MAX 16384u
/* A flow without a byte for this time looks idle; see lb_drain_idle_ns(). */
#define IDLE_NS 5000000000ull
/*
 * When the time is nearly over, this silence is enough for a flow that has looked idle before.
 * Otherwise a pool that pings its connections would nearly always have one that holds the drain up.
 */
#define RESTED_NS 250000000ull

/* The state of one backend's drain, to which lb_backend.drain points. */
struct lb_drain {
	struct lb_list node;
	const struct lb_rule *rule;
	struct lb_backend *backend; /* the drain has a reference to the backend */
	struct lb_forecast forecast;
	uint64_t begun_ms;
	struct lb_drain_plan plan; /* by lb_clock_ms() */
	/* atomic: plan.until_ms and lb_drain_plan_silence_ms(), for the visits */
	uint64_t until_ms, silence_ms;
	bool ordered; /* see lb_drain_note_ordered() */
	bool at_once; /* atomic: the deadline was 0, so idle flows are reset too */
	uint64_t had; /* number of flows when the drain began */
	bool done;    /* the backend has no flow any more, and the log says so */
	/* the visit under way, or the last one, counts the backend from begin to end */
	bool in_visit;
	bool awaits; /* see lb_drain_await() */
	bool over;   /* the drain was ended: free it when no visit can reach it any more */
	/* Visits count in the members below, which are atomic. */
	uint64_t idle;   /* idle flows that the visit under way has found */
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
	uint64_t stop_ms;  /* atomic: the time that a stop gives them */
	bool found;        /* atomic: the visit under way, or the last one, has met one */
};

struct lb_drains {
	struct lb_drains_opts opts;
	struct lb_list drains;
	struct lb_timer look;
	/* visit that is under way, or has ended and is not yet read */
	struct lb_flow_visit visit;
	bool visited;     /* atomic: the visit has ended */
	uint64_t stop_ms; /* atomic: of lb_drains_all(); 0: the daemon does not stop */
	bool started;     /* lb_drains_start() has been called */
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

uint64_t lb_drain_idle_ns(uint64_t drain_ms)
{
	uint64_t half = drain_ms * 500000;

	return half < IDLE_NS ? IDLE_NS : half;
}

/* Returns for how long <f> has been silent. 0: less than <least_ns>, or it is busy. */
static uint64_t drain_silent_ns(const struct lb_flow_ref *f, uint64_t least_ns,
				struct lb_flow_snapshot *ret)
{
	uint64_t now_ns = lb_loop_now_ns(f->store->account->loop);

	lb_flow_snapshot(f, ret);
	/* The forecast is made from the counters of the backend. */
	f->store->ops->count_bytes(f);
	if (f->opening || now_ns < ret->last_ns + least_ns)
		return 0;
	lb_flow_ask(f, ret);
	return ret->busy ? 0 : now_ns - ret->last_ns;
}

/* Returns the silence after which <f> is closed. A flow looks idle after <idle_ns>. */
static uint64_t drain_closes_after_ns(const struct lb_flow_ref *f, uint64_t silence_ms,
				      uint64_t idle_ns)
{
	if (!f->store->ops->close || silence_ms == LB_DRAIN_NEVER)
		return UINT64_MAX;
	if (silence_ms != LB_DRAIN_ENDS)
		return silence_ms * 1000000;
	return f->rested && *f->rested ? RESTED_NS : idle_ns;
}

/*
 * Counts a flow that looks idle, or closes it if <silence_ms> says so. Returns whether it has
 * closed the flow. <drain> is NULL if the flow ends with its rule, which gives it <drain_ms>.
 *
 * A UDP flow has no close: its client would not notice, and may need the same backend after a
 * pause. If this host lacks the resources to close a flow now, the next visit tries again.
 */
static bool drain_check(const struct lb_flow_ref *f, struct lb_drain *drain, uint64_t drain_ms,
			uint64_t silence_ms)
{
	uint64_t idle_ns = lb_drain_idle_ns(drain ? 0 : drain_ms);
	uint64_t close_ns = drain_closes_after_ns(f, silence_ms, idle_ns);
	struct lb_flow_snapshot s;
	uint64_t silent_ns = drain_silent_ns(f, MIN(idle_ns, close_ns), &s);
	bool closed;

	if (silent_ns >= idle_ns && f->rested)
		*f->rested = true;
	if (!silent_ns)
		return false;
	closed = silent_ns >= close_ns && f->store->ops->close(f, LB_REASON_DRAINED);
	if (drain)
		__atomic_fetch_add(closed ? &drain->closed : &drain->idle, 1, __ATOMIC_RELAXED);
	lb_count(&f->store->account->ends.idle[s.carrier], closed);
	return closed;
}

bool lb_drain_close_if_idle(const struct lb_flow_ref *f, uint64_t silence_ms, uint64_t drain_ms)
{
	return drain_check(f, NULL, drain_ms, silence_ms);
}

/*
 * Ends a flow whose time is over. An idle flow is still closed, because closing many may take
 * longer than they were given, and a reset costs as much.
 */
static void drain_finish(const struct lb_flow_ref *f, struct lb_drain *drain, uint64_t drain_ms)
{
	bool at_once = drain && __atomic_load_n(&drain->at_once, __ATOMIC_RELAXED);

	if (!at_once && f->store->ops->close && drain_check(f, drain, drain_ms, LB_DRAIN_ENDS))
		return;
	if (drain)
		__atomic_fetch_add(&drain->cut, 1, __ATOMIC_RELAXED);
	f->store->ops->cut(f, LB_REASON_DRAINED);
}

/* Notes a graft without a rule. Returns whether its time is over; then *drain_ms was that time. */
static bool drain_is_ruleless_over(struct ruleless *r, uint32_t hash, uint64_t *drain_ms)
{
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

static void drain_visit(void *arg, const struct lb_flow_ref *f)
{
	struct lb_drains *d = arg;
	struct lb_drain *drain = drain_of(f->backend);
	uint64_t drain_ms = f->rule ? f->rule->config->timeouts.drain_ms : 0;
	uint64_t stop_ms = __atomic_load_n(&d->stop_ms, __ATOMIC_ACQUIRE);
	uint64_t stop_end_ms =
		stop_ms +
		(f->rule ? drain_ms : __atomic_load_n(&d->ruleless.stop_ms, __ATOMIC_RELAXED));

	if (f->opening)
		return;
	if (!f->rule && drain_is_ruleless_over(&d->ruleless, f->rule_hash, &drain_ms))
		drain_finish(f, NULL, drain_ms);
	else if (drain && drain_until_ms(drain) <= lb_clock_ms())
		drain_finish(f, drain, drain_ms);
	else if (stop_ms && stop_end_ms <= lb_clock_ms() + LB_DRAIN_LAST_MS)
		(void)drain_check(f, drain, drain_ms, LB_DRAIN_ENDS);
	else if (drain)
		(void)drain_check(f, drain, drain_ms,
				  __atomic_load_n(&drain->silence_ms, __ATOMIC_RELAXED));
	else if (stop_ms)
		(void)drain_check(f, NULL, drain_ms, LB_DRAIN_NEVER);
}

/* One call of lb_drains_end_rule(). */
struct ending {
	const struct lb_rule *rule;
	uint64_t found; /* atomic: flows of the rule */
	bool spared;    /* atomic: an SNI route with a longer drain_ms has flows */
};

static void drain_visit_ending(void *arg, const struct lb_flow_ref *f)
{
	struct ending *e = arg;
	uint64_t drain_ms = e->rule->config->timeouts.drain_ms;

	/* These flows are left to the cut that follows. */
	if (!f->rule || !f->store->ops->close)
		return;
	if (f->rule->config->timeouts.drain_ms > drain_ms)
		__atomic_store_n(&e->spared, true, __ATOMIC_RELAXED);
	else if (__atomic_fetch_add(&e->found, 1, __ATOMIC_RELAXED) < ENDING_MAX)
		drain_finish(f, NULL, drain_ms);
}

static void drain_on_visited(void *arg);

/*
 * Called in any thread when the visit has ended. If no message can be posted,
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
static bool drain_is_stuck_to(const struct lb_rule *rule, const struct lb_backend *b)
{
	struct lb_sticky *t = lb_rule_sticky(rule);

	return t && !(__atomic_load_n(&b->out, __ATOMIC_RELAXED) & LB_BACKEND_LEFT) &&
	       lb_sticky_uses(t, lb_sticky_identity(t, b), lb_clock_ms());
}

static bool drain_has_sticky_clients(const struct lb_drain *drain)
{
	return drain_is_stuck_to(drain->rule, drain->backend);
}

bool lb_drain_is_done_here(const struct lb_rule *rule, const struct lb_backend *b)
{
	return __atomic_load_n(&b->out, __ATOMIC_RELAXED) & LB_BACKEND_DRAINS &&
	       !lb_backend_active(b) && !drain_is_stuck_to(rule, b);
}

bool lb_drain_is_done(const struct lb_rule *rule, const struct lb_backend *b)
{
	return !lb_backend_in_predecessor(b) && lb_drain_is_done_here(rule, b);
}

static uint64_t drain_silence_ms(const struct lb_drain *drain)
{
	return lb_drain_plan_silence_ms(&drain->plan, drain->rule->config->timeouts.drain_idle_ms,
					lb_clock_ms());
}

/* Tells the visits what the plan says now. */
static void drain_publish(struct lb_drain *drain)
{
	__atomic_store_n(&drain->silence_ms, drain_silence_ms(drain), __ATOMIC_RELAXED);
	__atomic_store_n(&drain->until_ms, drain->plan.until_ms, __ATOMIC_RELAXED);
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
	struct lb_sticky *t = lb_rule_sticky(drain->rule);
	uint64_t identity = t ? lb_sticky_identity(t, drain->backend) : 0;
	const struct lb_sticky_filter its = {.backends = &identity, .backends_count = 1};
	uint64_t now = lb_clock_ms();
	struct lb_select *held = NULL;

	if (!t || !d->started || drain->until_ms > now || drain->backend->out & LB_BACKEND_LEFT)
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
	 * The bytes are complete only if the visit has counted the backend from begin to
	 * end. Bytes that are missing now would look like a burst the next time.
	 */
	if (drain->in_visit)
		lb_forecast_feed(&drain->forecast, now, flows,
				 __atomic_load_n(&drain->idle, __ATOMIC_RELAXED),
				 drain_bytes_of(b));
	if (drain->done || drain->over || flows || drain_has_sticky_clients(drain) ||
	    lb_backend_in_predecessor(b))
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

/* Takes the drain off its backend. A visit that is under way may still use it. */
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
	lb_flow_visit_wait(&d->visit);
	for (; node != &d->drains; node = next) {
		struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);

		next = node->next;
		drain_update(drain);
		if (drain->done && !drain->over && !drain->awaits && drain_has_left(drain))
			drain_detach(drain);
		if (drain->over)
			drain_free(drain);
	}
	drain_schedule(d);
}

static void drain_visit_flows(struct lb_drains *d)
{
	if (!d->started)
		return;
	lb_list_for_each (node, &d->drains) {
		struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);

		if (drain_is_at_work(drain))
			drain_move_sticky_clients(d, drain);
		drain_publish(drain);
		drain->in_visit = true;
		__atomic_store_n(&drain->idle, 0, __ATOMIC_RELAXED);
	}
	__atomic_store_n(&d->ruleless.found, false, __ATOMIC_RELAXED);
	lb_flow_visit_start(&d->visit, d->opts.stores,
			    (struct lb_flow_visitor){.visit = drain_visit, .arg = d}, drain_done);
}

static void drain_visit_now(void *arg)
{
	struct lb_drains *d = arg;

	if (!d->visit.running)
		drain_visit_flows(d);
	drain_schedule(d);
}

static void drain_on_look(struct lb_timer *t)
{
	struct lb_drains *d = lb_container_of(t, struct lb_drains, look);

	if (d->visit.running)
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

	if (__atomic_load_n(&d->stop_ms, __ATOMIC_RELAXED) || drain_has_ruleless(&d->ruleless, now))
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
	drain->until_ms = drain->silence_ms = LB_DRAIN_NEVER;
	lb_list_append(&d->drains, &drain->node);
	__atomic_store_n(&b->drain, drain, __ATOMIC_RELEASE);
	*ret = drain;
	return 0;
}

/* Flows that the drain has closed or cut before count too. */
static void drain_count_flows(struct lb_drain *drain)
{
	uint64_t gone = drain_closed_of(drain) + drain_cut_of(drain);
	uint64_t had = gone + lb_backend_active(drain->backend);

	if (drain->had < had)
		drain->had = had;
}

static void drain_log_begin(const struct lb_drain *drain, uint64_t ms)
{
	char when[96] = "none is ever cut";

	if (drain->silence_ms != LB_DRAIN_NEVER && drain->silence_ms != LB_DRAIN_ENDS)
		(void)snprintf(when, sizeof(when),
			       "none is ever cut, but those that look idle for %.1f s are closed",
			       (double)drain->silence_ms / 1000);
	else if (ms == LB_DRAIN_OPEN && !drain->plan.idle_ms &&
		 drain->plan.wait_until_ms > lb_clock_ms())
		(void)snprintf(when, sizeof(when),
			       "none is ever cut, but idle ones are closed at the end of --wait");
	if (ms < LB_DRAIN_OPEN)
		(void)snprintf(when, sizeof(when), "what is left in %.1f s is cut",
			       (double)ms / 1000);
	lb_info("rule %s: backend %s drains: it has %s; %s", drain->rule->config->name,
		LB_ENTRY_TEXT(drain->backend->entry), LB_COUNTED(drain->had, "flow"), when);
}

int lb_drain_begin(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b,
		   struct lb_drain_terms terms, bool quietly)
{
	struct lb_drain *drain = drain_of(b);
	uint64_t ms = terms.deadline_ms;
	int err = drain ? 0 : drain_add(d, rule, b, &drain);
	struct lb_select *held = NULL;

	if (err)
		return err;
	if (d->started && !ms && lb_backend_active(b))
		held = lb_standby_hold_for_outage(rule, b);
	lb_select_mark_only(rule->select, b, LB_BACKEND_DRAINS, true);
	lb_rebalance_now(rule);
	/* Count the flows after the mark: from here on there are no new ones. */
	drain_count_flows(drain);
	drain->done = !lb_backend_active(b) && !drain_has_sticky_clients(drain);
	__atomic_store_n(&drain->at_once, !ms, __ATOMIC_RELAXED);
	lb_drain_plan_set(&drain->plan, &terms, lb_clock_ms());
	drain_publish(drain);
	__atomic_store_n(&b->drain_until_ms, ms >= LB_DRAIN_OPEN ? 0 : drain->until_ms,
			 __ATOMIC_RELAXED);
	drain_move_sticky_clients(d, drain);
	if (!quietly)
		drain_log_begin(drain, ms);
	if (held)
		drain_cut_all(d, drain);
	lb_select_resume(held);
	drain_visit_now(d);
	return 0;
}

struct lb_drain_terms lb_drain_terms_of_file(const struct lb_rule *rule)
{
	const struct lb_timeouts_config *t = &rule->config->timeouts;

	return (struct lb_drain_terms){.deadline_ms =
					       t->has_drain_ms ? t->drain_ms : LB_DRAIN_OPEN};
}

void lb_drain_note_ordered(struct lb_backend *b, bool ordered)
{
	struct lb_drain *drain = drain_of(b);

	if (drain)
		drain->ordered = ordered;
}

/* Counts the flows of all drains that commands wait for. One visit may have to close them all. */
static uint64_t drain_awaited_flows(const struct lb_drains *d, uint64_t now)
{
	uint64_t flows = 0;

	lb_list_for_each (node, &d->drains) {
		const struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);

		if (drain_is_at_work(drain) && drain->plan.wait_until_ms > now)
			flows += lb_backend_active(drain->backend);
	}
	return flows;
}

/*
 * Returns for how long sticky clients hold the drain up after its last flow. 0: they do not, or
 * the deadline moves them before <end_ms>.
 */
static uint64_t drain_sticky_ms(const struct lb_drain *drain, uint64_t end_ms)
{
	if (drain->until_ms < end_ms || !drain_has_sticky_clients(drain))
		return 0;
	return drain->rule->config->sticky.ttl_ms;
}

void lb_drain_note_wait(struct lb_drains *d, struct lb_backend *b, uint64_t wait_ms)
{
	struct lb_drain *drain = drain_of(b);
	uint64_t now = lb_clock_ms(), before, work_ms, sticky_ms;

	if (!drain)
		return;
	before = drain->silence_ms;
	work_ms = lb_drain_work_ms(drain_awaited_flows(d, now));
	lb_drain_plan_await(&drain->plan, wait_ms, work_ms, now);
	/* The wait can only succeed if the flows end so early that their clients expire in time. */
	sticky_ms = drain_sticky_ms(drain, now + wait_ms);
	if (sticky_ms && sticky_ms < wait_ms)
		lb_drain_plan_await(&drain->plan, wait_ms - sticky_ms, work_ms, now);
	drain_publish(drain);
	if (drain->silence_ms < before)
		drain_visit_now(d);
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
	if (!d->visit.running)
		drain_free(drain);
	drain_schedule(d);
	return true;
}

int lb_drain_follow(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b)
{
	bool drains = __atomic_load_n(&b->out, __ATOMIC_RELAXED) & LB_BACKEND_DRAINS;
	const struct lb_drain_terms open = {.deadline_ms = LB_DRAIN_OPEN};

	if (!drains || drain_of(b))
		return 0;
	/*
	 * The backend may have flows already: grafts of an earlier daemon, or flows from before it
	 * left the pool and came back. Without flows the drain is not worth a line in the log.
	 */
	return lb_drain_begin(d, rule, b, b->config->drain ? lb_drain_terms_of_file(rule) : open,
			      !lb_backend_active(b));
}

void lb_drain_note_removed(struct lb_drains *d, struct lb_backend *b)
{
	struct lb_drain *drain = drain_of(b);

	if (!drain || !drain->done)
		return;
	drain_detach(drain);
	if (!d->visit.running)
		drain_free(drain);
}

static void drain_resume(void *arg)
{
	struct lb_drains *d = arg;
	bool resumed = false;

	lb_list_for_each (node, &d->drains) {
		struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);

		if (drain->over || !lb_backend_active(drain->backend))
			continue;
		drain_count_flows(drain);
		resumed |= drain->done;
		drain->done = false;
	}
	if (resumed)
		drain_schedule(d);
}

void lb_drains_resume(struct lb_drains *d)
{
	(void)lb_loop_post(d->opts.loop, drain_resume, d);
}

void lb_drain_await(struct lb_backend *b)
{
	struct lb_drain *drain = drain_of(b);

	if (drain)
		drain->awaits = true;
}

static void drain_end_awaiting(void *arg)
{
	struct lb_drains *d = arg;
	bool any = false;

	lb_list_for_each (node, &d->drains) {
		struct lb_drain *drain = lb_container_of(node, struct lb_drain, node);

		any = any || drain->awaits;
		drain->awaits = false;
	}
	if (!any)
		return;
	drain_resume(d);
	drain_visit_now(d);
}

void lb_drains_end_awaiting(struct lb_drains *d)
{
	(void)lb_loop_post(d->opts.loop, drain_end_awaiting, d);
}

void lb_drains_all(struct lb_drains *d, uint64_t stop_ms, uint64_t ruleless_ms)
{
	__atomic_store_n(&d->ruleless.stop_ms, ruleless_ms, __ATOMIC_RELAXED);
	if (__atomic_exchange_n(&d->stop_ms, stop_ms, __ATOMIC_RELEASE))
		return;
	/* If no message can be posted, idle flows stay until their deadline. */
	(void)lb_loop_post(d->opts.loop, drain_visit_now, d);
}

bool lb_drains_end_rule(struct lb_drains *d, const struct lb_rule *rule)
{
	struct ending e = {.rule = rule};
	const struct lb_flow_visitor v = {
		.which.rule = rule->id, .visit = drain_visit_ending, .arg = &e};

	lb_flows_visit(d->opts.stores, v);
	if (e.found > ENDING_MAX || e.spared)
		return false;
	/* This also logs the grafts that have just ended. */
	lb_flows_visit(d->opts.stores, LB_FLOW_CUTTER(v.which, LB_REASON_DRAINED));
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
		.terms = lb_drain_plan_terms(&drain->plan, now),
		.silence_ms = drain_silence_ms(drain),
		.ordered = drain->ordered,
		.sticky = !drain->done && drain_has_sticky_clients(drain),
		.closed = drain_closed_of(drain),
		.cut = drain_cut_of(drain),
	};
	return true;
}

/* --- create and free -------------------------------------------------------------------------- */

int lb_drains_new(struct lb_drains **ret, const struct lb_drains_opts *opts)
{
	struct lb_drains *d = calloc(1, sizeof(*d));

	if (!d)
		return -ENOMEM;
	d->opts = *opts;
	lb_list_init(&d->drains);
	lb_timer_init(&d->look, drain_on_look);
	*ret = d;
	return 0;
}

static void drain_start(void *arg)
{
	struct lb_drains *d = arg;

	d->started = true;
	if (d->look.armed || !lb_list_empty(&d->drains))
		drain_visit_now(d);
}

void lb_drains_start(struct lb_drains *d)
{
	lb_loop_call(d->opts.loop, drain_start, d);
}

void lb_drains_stop(struct lb_drains *d)
{
	if (d)
		lb_flow_visit_wait(&d->visit);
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
	free(d);
}
