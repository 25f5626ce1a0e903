/* SPDX-License-Identifier: MIT */
/*
 * Passive health: ejects backends whose flows fail, and brings them back. See health.h, and enum
 * lb_probation for the way back. It must never eject the last backend that takes flows.
 */
#include <sys/param.h>

#include "backend/balance/sticky.h"
#include "backend/failover/standby.h"
#include "backend/failover/watched.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"

/* Interval at which a backend that was ejected is checked for clients that it serves. */
#define PROOF_MS 1000u
/* An error about a UDP probe comes within this time. ARP reports a missing host after 3 s. */
#define UDP_PROBE_MS 4000u
/* Backends learn within this time that a floating source has moved. */
#define MOVE_MS 1000u

/* <config> is NULL if a probe has failed. */
static void ejection_log_ejected(const struct lb_rule *rule, const struct lb_backend *b,
				 uint64_t ms, const struct lb_passive_health_config *config)
{
	struct standing s = lb_health_log_count(rule);
	char buf[LB_BACKEND_NAME_MAX];

	if (!config) {
		lb_warn("rule %s: backend %s is ejected for %.1f s: it still fails; %s",
			rule->config->name, lb_backend_describe(b, buf), (double)ms / 1000, s.text);
		return;
	}
	lb_warn("rule %s: backend %s is ejected for %.1f s: %s failed in %.1f s; %s",
		rule->config->name, lb_backend_describe(b, buf), (double)ms / 1000,
		LB_COUNTED(config->failures, "flow"), (double)config->window_ms / 1000, s.text);
}

static void ejection_log_returned(const struct lb_rule *rule, const struct lb_backend *b)
{
	struct standing s = lb_health_log_count(rule);
	char buf[LB_BACKEND_NAME_MAX];

	lb_info("rule %s: backend %s may take flows again; %s", rule->config->name,
		lb_backend_describe(b, buf), s.text);
}

void lb_ejection_mark(struct watched *w, bool on, enum lb_probation probation)
{
	bool was_unproven = lb_backend_is_unproven(w->backend);

	lb_select_eject_only(w->rule->select, w->backend, on, probation);
	lb_rebalance_ask(&w->health->rebalancer, &w->rebalance);
	if (was_unproven != lb_backend_is_unproven(w->backend))
		lb_health_tell_change(w);
}

/*
 * Whether one more backend may be ejected: max_ejected_percent is not reached, and another backend
 * takes flows.
 */
static bool ejection_may_eject(const struct watched *w)
{
	struct lb_pool *pool = w->rule->pool;
	uint32_t out = 0, eligible = 0, all;

	pthread_mutex_lock(&pool->lock);
	all = pool->count;
	for (uint32_t i = 0; i < all; i++) {
		if (pool->backends[i] == w->backend)
			continue;
		out += !!(pool->backends[i]->out & LB_BACKEND_EJECTED);
		eligible += lb_backend_is_eligible(pool->backends[i]);
	}
	pthread_mutex_unlock(&pool->lock);
	return out < lb_passive_most(&w->passive_config, all) && eligible;
}

/*
 * Called when the ejection of a backend has ended, which does not prove that the backend works.
 * Clients of backups must not lose their connections for a backend that still fails. So a backend
 * without health checks has to serve a client first.
 */
static void ejection_await_proof(struct watched *w)
{
	w->unproven = !w->check && w->rule->config->on_up == LB_ON_UP_RESET_BACKUPS;
	w->served_then = lb_backend_served(w->backend);
	if (w->unproven)
		lb_timer_start(w->health->opts.loop, &w->back, PROOF_MS);
	else
		lb_health_came_up(w->health, w->rule, w->backend);
}

static void ejection_look_for_proof(struct watched *w)
{
	if (lb_backend_served(w->backend) == w->served_then) {
		lb_timer_start(w->health->opts.loop, &w->back, PROOF_MS);
		return;
	}
	w->unproven = false;
	lb_health_came_up(w->health, w->rule, w->backend);
}

static void ejection_end(struct watched *w, enum lb_probation probation)
{
	bool was_out = w->passive.out;

	lb_timer_stop(w->health->opts.loop, &w->back);
	if (was_out)
		lb_passive_return(&w->passive, &w->passive_config, health_now_ms(w));
	__atomic_store_n(&w->backend->spared_until_ms, 0, __ATOMIC_RELAXED);
	lb_ejection_mark(w, false, probation);
	if (was_out)
		ejection_log_returned(w->rule, w->backend);
}

/*
 * Whether a client has to probe the backend first. The other clients need another backend
 * meanwhile. Where health checks decide on the one server that gets the clients, a probe would make
 * two of them serve.
 */
static bool ejection_needs_probe(const struct watched *w)
{
	return ejection_may_eject(w) &&
	       !(w->check && w->rule->config->on_up == LB_ON_UP_RESET_BACKUPS);
}

/* Whether the rule's servers need not answer, so that a probe can only fail. */
static bool ejection_passes_silence(const struct lb_rule_config *config)
{
	return lb_config_is_udp(config) &&
	       (!config->udp.answers || config->udp.answers == LB_ANSWERS_ANY);
}

/*
 * The probe has not failed in its time. Its client may still be connecting or may have left, or its
 * datagram may be lost. So the next one probes too.
 */
static void ejection_on_probe_timeout(struct watched *w)
{
	bool passed = ejection_passes_silence(w->rule->config);

	ejection_end(w, passed ? LB_PROBATION_NONE : LB_PROBATION_DUE);
	if (passed)
		lb_health_came_up(w->health, w->rule, w->backend);
}

void lb_ejection_on_timer(struct lb_timer *t)
{
	struct watched *w = lb_container_of(t, struct watched, back);
	struct lb_select *held;

	if (w->unproven) {
		ejection_look_for_proof(w);
	} else if (!w->passive.out) {
		ejection_on_probe_timeout(w);
	} else if (ejection_needs_probe(w)) {
		ejection_end(w, LB_PROBATION_DUE);
	} else {
		held = lb_standby_hold_for_return(w->rule, w->backend);
		ejection_end(w, LB_PROBATION_NONE);
		ejection_await_proof(w);
		lb_select_resume(held);
	}
}

static uint64_t ejection_probe_ms(const struct watched *w)
{
	const struct lb_rule_config *config = w->rule->config;

	if (ejection_passes_silence(config))
		return UDP_PROBE_MS;
	return MAX(w->passive_config.eject_ms, lb_config_is_udp(config) ? UDP_PROBE_MS : 0);
}

static void ejection_on_probe(void *arg)
{
	struct watched *w = arg;
	struct lb_backend *held = w->backend;
	bool probed;

	/* The worker that has posted this may not have finished its step. */
	pthread_mutex_lock(&held->pool->lock);
	probed = lb_backend_probation(held) == LB_PROBATION_PROBED;
	pthread_mutex_unlock(&held->pool->lock);
	if (probed && !w->away) {
		lb_ejection_mark(w, true, LB_PROBATION_PROBED);
		lb_timer_start(w->health->opts.loop, &w->back, ejection_probe_ms(w));
	}
	lb_pool_put(&held);
}

int lb_ejection_post_probe(struct lb_backend *b)
{
	struct watched *w = b->watch;
	int err = lb_loop_post(w->health->opts.loop, ejection_on_probe, w);

	b->holders += !err;
	return err;
}

/* Whether the rule is meant to use one server at a time. An ejection then counts as going down. */
static bool ejection_has_one_writer(const struct lb_rule_config *config)
{
	return config->backups == LB_BACKUPS_FIRST || lb_sticky_joins_all(&config->sticky);
}

static void ejection_begin(struct watched *w, uint64_t now_ms)
{
	const struct lb_passive_health_config *config = &w->passive_config;
	bool probed = lb_backend_probation(w->backend);
	uint64_t ms = lb_passive_eject(&w->passive, config, probed, now_ms);
	struct lb_select *held =
		ejection_has_one_writer(w->rule->config) ? lb_health_hold_for_cut(w) : NULL;

	w->unproven = false;
	lb_ejection_mark(w, true, LB_PROBATION_NONE);
	lb_timer_start(w->health->opts.loop, &w->back, ms);
	ejection_log_ejected(w->rule, w->backend, ms, probed ? NULL : config);
	if (held)
		lb_health_cut_down(&w->health->opts, w->rule, w->backend);
	lb_select_resume(held);
}

/* An ejection has ended early, so backends that had to be spared may be ejected now. */
static void ejection_eject_spared(const struct lb_rule *rule, uint64_t now_ms)
{
	struct lb_backend **all = NULL;
	uint32_t count = 0;

	/* If memory is short, their next failures eject them. */
	if (lb_pool_snapshot(rule->pool, &all, &count))
		return;
	for (uint32_t i = 0; i < count; i++) {
		struct watched *w = all[i]->watch;

		if (!lb_backend_is_spared(all[i], now_ms) || w->away || !w->passive.last ||
		    w->passive.out)
			continue;
		if (!ejection_may_eject(w))
			break;
		ejection_begin(w, now_ms);
	}
	lb_pool_snapshot_free(&all, count);
}

static void ejection_on_recovered(void *arg)
{
	struct watched *w = arg;
	struct lb_backend *held = w->backend;

	if (!w->away && w->passive.last && (w->passive.out || lb_backend_probation(held))) {
		__atomic_store_n(&held->recovered_ms, health_now_ms(w), __ATOMIC_RELAXED);
		ejection_end(w, LB_PROBATION_NONE);
		ejection_eject_spared(w->rule, health_now_ms(w));
		lb_health_came_up(w->health, w->rule, w->backend);
	}
	lb_pool_put(&held);
}

void lb_health_recovered(struct lb_backend *b)
{
	struct watched *w = __atomic_load_n(&b->watch, __ATOMIC_ACQUIRE);

	/* If memory is short, the next flow reports it. */
	if (w && lb_loop_post(w->health->opts.loop, ejection_on_recovered, lb_pool_hold(b)->watch))
		lb_pool_put(&b);
}

/*
 * Finds the backend that is to take the place of <failing>: of those that have been ejected for
 * eject_ms, the one that has waited longest. NULL: there is none, or a backend in service works.
 */
static struct watched *ejection_find_relief(const struct watched *failing, uint64_t now_ms)
{
	struct lb_pool *pool = failing->rule->pool;
	struct watched *best = NULL;
	bool works = false;

	pthread_mutex_lock(&pool->lock);
	for (uint32_t i = 0; i < pool->count && !works; i++) {
		const struct lb_backend *b = pool->backends[i];
		struct watched *w = b->watch;

		works = lb_backend_is_eligible(b) && b->tier == failing->backend->tier &&
			!lb_backend_is_spared(b, now_ms);
		if (lb_backend_is_only_ejected(b) && w && !w->away && w->passive.out &&
		    w->passive.since_ms + w->passive_config.eject_ms <= now_ms &&
		    (!best || w->passive.since_ms < best->passive.since_ms))
			best = w;
	}
	pthread_mutex_unlock(&pool->lock);
	return works ? NULL : best;
}

/*
 * The backend should be ejected, but may not be. If it accepts its clients and then fails them,
 * none of them comes to the last resort. So another backend's ejection is cut short.
 */
static void ejection_spare(struct watched *w, uint64_t now_ms)
{
	struct watched *relief;

	if (lb_backend_probation(w->backend)) {
		ejection_end(w, LB_PROBATION_NONE);
		ejection_await_proof(w);
	}
	__atomic_store_n(&w->backend->spared_until_ms, now_ms + w->passive_config.window_ms,
			 __ATOMIC_RELAXED);
	if (!lb_backend_is_eligible(w->backend) ||
	    lb_backend_last_failure(w->backend) == LB_FAILURE_CONNECT)
		return;
	relief = ejection_find_relief(w, now_ms);
	if (!relief)
		return;
	ejection_end(relief, LB_PROBATION_NONE);
	ejection_eject_spared(w->rule, now_ms);
	ejection_await_proof(relief);
}

/*
 * On probation, one failure ejects the backend again, unless its client may have caused it. That
 * one counts as usual, and the next client probes. A UDP probe fails only after a whole idle time,
 * so where one failure is to be enough, it is.
 */
static void ejection_note_failure(struct watched *w, uint64_t client, uint64_t now_ms)
{
	bool on_probation = lb_backend_probation(w->backend);
	bool decides =
		!client || (lb_config_is_udp(w->rule->config) && w->passive_config.failures == 1);

	if (!lb_passive_note(&w->passive, &w->passive_config, client, now_ms) &&
	    !(on_probation && decides)) {
		if (on_probation)
			ejection_end(w, LB_PROBATION_DUE);
	} else if (ejection_may_eject(w)) {
		ejection_begin(w, now_ms);
	} else {
		ejection_spare(w, now_ms);
	}
}

/* A flow that was connecting when its floating source moved fails up to `connect_ms` later. */
static bool ejection_blames_source(const struct watched *w)
{
	return lb_sources_explain_failures(__atomic_load_n(&w->backend->sources, __ATOMIC_ACQUIRE),
					   w->rule->config->timeouts.connect_ms + MOVE_MS);
}

static bool ejection_counts_failures(const struct watched *w)
{
	return w->passive.last && !ejection_blames_source(w);
}

static void ejection_on_confirmed(void *arg, bool failed)
{
	struct watched *w = arg;
	bool counts = ejection_counts_failures(w);

	lb_confirmation_free(&w->confirmation);
	for (uint32_t i = 0; failed && counts && i < w->unconfirmed; i++)
		ejection_note_failure(w, 0, health_now_ms(w));
	if (failed)
		lb_health_tell_sign(w, LB_HEALTH_SIGN_CONNECT);
	else if (counts && lb_backend_probation(w->backend))
		ejection_end(w, LB_PROBATION_DUE);
}

/* Lets <count> failures wait for a confirmation. Without a port, there is none to be had. */
static void ejection_confirm(struct watched *w, uint32_t count)
{
	w->unconfirmed = count + (w->confirmation ? w->unconfirmed : 0);
	if (!w->confirmation && lb_addr_port(&w->backend->addr))
		w->confirmation =
			lb_confirmation_new(&w->health->confirmations, w->health->opts.loop,
					    w->backend, ejection_on_confirmed, w);
	if (!w->confirmation)
		ejection_on_confirmed(w, true);
}

static void ejection_take_failures(struct watched *w, const struct lb_failure *all)
{
	bool own = false; /* a failure that no client can have caused */
	bool counts = ejection_counts_failures(w);
	uint32_t unconfirmed = 0;

	if (w->check)
		lb_health_check_doubt(w->check);
	for (const struct lb_failure *f = all; f; f = f->next) {
		own = own || !f->client;
		if (f->client == LB_FAILURE_UNCONFIRMED)
			unconfirmed++;
		else if (counts)
			ejection_note_failure(w, f->client, health_now_ms(w));
	}
	if (unconfirmed)
		ejection_confirm(w, unconfirmed);
	if (own)
		lb_health_tell_sign(w, LB_HEALTH_SIGN_CONNECT);
}

static void ejection_on_failures(void *arg)
{
	struct watched *w = arg;
	struct lb_backend *held = w->backend;
	LB_AUTO(lb_failures_free) struct lb_failure *all = lb_failures_take(&w->failures);

	if (!w->away)
		ejection_take_failures(w, all);
	lb_pool_put(&held);
}

void lb_health_failed(const struct lb_rule *rule, struct lb_backend *b, uint64_t client)
{
	struct watched *w = __atomic_load_n(&b->watch, __ATOMIC_ACQUIRE);

	if (!w || lb_failures_add(&w->failures, client) <= 0)
		return;
	lb_pool_hold(b);
	if (!lb_loop_post(w->health->opts.loop, ejection_on_failures, w))
		return;
	/* If memory is short, this failure is lost, and the next one wakes the loop. */
	lb_failures_drop(&w->failures);
	lb_pool_put(&b);
}
