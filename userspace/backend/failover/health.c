/* SPDX-License-Identifier: MIT */
/* See health.h. The end of one backend must never delay the checks of the others. */
#include "backend/failover/health.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/check/health.h"
#include "backend/check/health_check.h"
#include "backend/check/secrets.h"
#include "backend/failover/rebalance.h"
#include "backend/failover/standby.h"
#include "backend/failover/watched.h"
#include "backend/failures.h"
#include "backend/passive_health.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/plural.h"
#include "base/server_addr.h"
#include "base/unix_addr.h"
#include "config/probe.h"
#include "loop/loop.h"
#include "rule/sticky.h"

/* A slow start has SLOW_STEPS steps, but none is shorter than SLOW_STEP_MS. */
#define SLOW_STEPS   20u
#define SLOW_STEP_MS 50u

/* --- other nodes (cluster/peer_health) -------------------------------------------------------- */

static struct lb_check_target health_target_of(const struct watched *w)
{
	const struct lb_rule_config *rule = w->rule->config;

	return lb_config_check_target(rule,
				      lb_config_find_own_check(rule, w->backend->config->addr));
}

/* Writes nothing for the defaults, so that the hash stays that of releases without these keys. */
static void health_write_handshake(const struct lb_backend_tls_config *tls, FILE *out)
{
	const struct lb_tls_policy_config *p = &tls->policy;

	if (!tls->verify_name || tls->send_name != LB_SEND_NAME_OWN)
		fprintf(out, "names %d %d\n", tls->verify_name, tls->send_name);
	if (p->min_version != LB_TLS_VERSION_1_2 || p->max_version != LB_TLS_VERSION_1_3)
		fprintf(out, "versions %d %d\n", p->min_version, p->max_version);
	if (p->verify_depth != 100)
		fprintf(out, "depth %u\n", p->verify_depth);
	if (p->ciphers || p->groups)
		fprintf(out, "ciphers %s\ngroups %s\n", p->ciphers ?: "", p->groups ?: "");
	for (size_t i = 0; i < tls->alpn_count; i++)
		fprintf(out, "alpn %s\n", tls->alpn[i]);
}

/* Writes nothing unless the check has an address, or settings of TLS. */
static void health_write_target(const struct lb_rule_config *rule, const struct lb_check_target *to,
				FILE *out)
{
	char addr[LB_ADDR_STR_MAX];

	if (to->address.sa.sa_family != AF_UNSPEC)
		fprintf(out, "address %s\n", lb_addr_format_host(&to->address, addr));
	if (to->tls_name)
		fprintf(out, "name %s\n", to->tls_name);
	if (to->tls && to->tls != &rule->backend_tls)
		fprintf(out, "tls %d\n%s\n%s\n%s\n", to->tls->ignore_verify,
			to->tls->ca ? to->tls->ca : "", to->tls->crl ? to->tls->crl : "",
			to->tls->client_cert ? to->tls->client_cert : "");
	if (to->tls && to->tls->enabled)
		health_write_handshake(to->tls, out);
}

/*
 * Makes a hash of the check: what is asked, of which backend, for which rule. Nodes that ask the
 * same share their results. Returns 0 or -ENOMEM.
 */
static int health_name_subject(const struct watched *w, uint64_t *ret)
{
	const struct lb_rule_config *rule = w->rule->config;
	const struct lb_health_check_config *check = &rule->health_check;
	const struct lb_check_target to = health_target_of(w);
	char addr[LB_ADDR_STR_MAX];
	LB_AUTO_FREE char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	if (!out)
		return -ENOMEM;
	fprintf(out, "%s\n%s\n%s\n%d %u %d %d\n%s\n%s\n",
		w->rule->of ? w->rule->of->config->name : "", rule->name,
		lb_addr_format(&w->backend->addr, addr), (int)check->protocol,
		(unsigned int)to.port, to.tls != NULL, to.send_proxy, check->path,
		check->host ? check->host : w->backend->config->addr);
	lb_check_write_question(check, out);
	/* Versions without these keys share results with this one while the keys are not used. */
	if (check->database || check->query)
		fprintf(out, "%s\n%s\n", check->database ? check->database : "",
			check->query ? check->query : "");
	for (size_t i = 0; i < check->expect_status_count; i++)
		fprintf(out, "%u-%u\n", (unsigned int)check->expect_status[i].from,
			(unsigned int)check->expect_status[i].to);
	if (lb_config_is_udp(rule))
		fputs("udp\n", out);
	health_write_target(rule, &to, out);
	if (fclose(out) || !text)
		return -ENOMEM;
	*ret = lb_hash(text, size);
	return 0;
}

/*
 * Another node's result is good for as long as that node needs for two more answers, the second one
 * being as late as it may.
 */
static uint64_t health_fresh_ms(const struct watched *w, bool up)
{
	const struct lb_rule_config *rule = w->rule->config;
	const struct lb_health_check_config check =
		lb_config_check_of(rule, lb_config_find_own_check(rule, w->backend->config->addr));

	return 2 * lb_health_next_ms(&(struct lb_health){.up = up}, &check) +
	       check.connect_timeout_ms + check.timeout_ms;
}

/* On each node, a unix socket or a loopback address is another server. */
static bool health_asks_own_host(const struct watched *w)
{
	const struct lb_check_target to = health_target_of(w);

	return lb_addr_is_unix(&w->backend->addr) || lb_addr_is_loopback(&w->backend->addr) ||
	       lb_addr_is_loopback(&to.address);
}

static void health_end_sharing(struct watched *w)
{
	if (w->shared)
		lb_peer_health_unwatch(w->health->opts.peer_health, w->subject);
	w->shared = false;
}

/*
 * Shares the results of the check with other nodes, or ceases to, as the configuration says. If
 * memory is short, this node checks the backend by itself.
 */
static void health_renew_sharing(struct watched *w)
{
	const struct lb_health_check_config *check = &w->rule->config->health_check;

	health_end_sharing(w);
	if (!w->check || !check->share || !w->health->opts.peer_health || health_asks_own_host(w) ||
	    health_name_subject(w, &w->subject))
		return;
	w->shared = !lb_peer_health_watch(w->health->opts.peer_health, w->subject,
					  health_fresh_ms(w, true));
}

static bool health_on_vouched(void *watcher, bool up, uint64_t *until_ms)
{
	const struct watched *w = watcher;
	struct lb_peer_result result;

	if (w->shared)
		lb_peer_health_keep(w->health->opts.peer_health, w->subject,
				    health_fresh_ms(w, up));
	if (!w->shared || !lb_peer_health_vouch(w->health->opts.peer_health, w->subject, up,
						health_now_ms(w), &result))
		return false;
	*until_ms = result.until_ms;
	return true;
}

void lb_health_tell_sign(const struct watched *w, enum lb_health_sign sign)
{
	const struct lb_health_opts *opts = &w->health->opts;

	/* A check of a fixed address says nothing about the addresses of the backend's name. */
	if (sign != LB_HEALTH_SIGN_CONNECT && w->checked_elsewhere)
		return;
	if (opts->failed)
		opts->failed(opts->arg, w->rule, w->backend, sign);
}

void lb_health_tell_change(const struct watched *w)
{
	if (w->health->opts.changed)
		w->health->opts.changed(w->health->opts.arg);
}

static void health_on_answered(void *watcher, const char *cause)
{
	const struct watched *w = watcher;

	if (w->shared)
		lb_peer_health_note(w->health->opts.peer_health, w->subject, cause,
				    health_now_ms(w));
	if (cause)
		lb_health_tell_sign(w, LB_HEALTH_SIGN_CHECK);
}

static void health_on_warned(void *watcher, const struct lb_backend *b, const char *warning)
{
	const struct watched *w = watcher;
	char buf[LB_BACKEND_NAME_MAX];

	lb_warn("rule %s: backend %s passes its check, but %s", w->rule->config->name,
		lb_backend_describe(b, buf), warning);
}

static enum lb_soundness health_find_better(void *watcher, uint64_t since_ns)
{
	const struct watched *w = watcher;
	enum lb_soundness best = LB_SOUNDNESS_UNSOUND;
	struct lb_pool *pool = w->rule->pool;

	pthread_mutex_lock(&pool->lock);
	for (uint32_t i = 0; i < pool->count && best != LB_SOUNDNESS_SOUND; i++) {
		const struct lb_backend *b = pool->backends[i];
		const struct watched *other = b->watch;
		enum lb_soundness found;

		if (!lb_backend_is_eligible(b) || !b->weight || !other || other == w ||
		    !other->check)
			continue;
		found = lb_health_check_soundness(other->check, since_ns);
		best = found > best ? found : best;
	}
	pthread_mutex_unlock(&pool->lock);
	return best;
}

static void health_look_again(void *arg)
{
	struct lb_health_service *h = arg;

	__atomic_store_n(&h->heard, false, __ATOMIC_SEQ_CST);
	lb_health_checks_look_again(h->checks);
}

/*
 * Called in the cluster's thread when other nodes have sent results. Posts one message to the loop,
 * however many results come until the loop reads it.
 */
static void health_on_heard(void *arg)
{
	struct lb_health_service *h = arg;

	if (!__atomic_exchange_n(&h->heard, true, __ATOMIC_SEQ_CST) &&
	    lb_loop_post(h->opts.loop, health_look_again, h))
		__atomic_store_n(&h->heard, false, __ATOMIC_SEQ_CST);
}

const char *lb_health_source(const struct lb_backend *b, char node[LB_WIRE_NAME_MAX])
{
	const struct watched *w = b->watch;
	const struct lb_health_known known = lb_health_known(b);
	struct lb_peer_result result;

	if (!known.asked)
		return NULL;
	if (!w->shared || !lb_health_check_trusts(w->check) ||
	    !lb_peer_health_vouch(w->health->opts.peer_health, w->subject, known.up,
				  health_now_ms(w), &result))
		return "own";
	memcpy(node, result.node, LB_WIRE_NAME_MAX);
	return node;
}

bool lb_health_passed_since(const struct lb_backend *b, uint64_t since_ns)
{
	const struct watched *w = b->watch;

	return !w || w->away || !w->check || lb_health_check_passed_since(w->check, since_ns);
}

/* --- the log ---------------------------------------------------------------------------------- */

struct standing lb_health_log_count(const struct lb_rule *rule)
{
	uint32_t tier = lb_select_serving(rule->select).tier, serving = 0, waiting = 0, all;
	struct lb_pool *pool = rule->pool;
	struct standing s;
	size_t used;

	pthread_mutex_lock(&pool->lock);
	all = pool->count;
	for (uint32_t i = 0; i < all; i++) {
		const struct lb_backend *b = pool->backends[i];

		serving += lb_backend_is_eligible(b) && b->tier <= tier;
		waiting += lb_backend_is_eligible(b) && b->tier > tier;
	}
	pthread_mutex_unlock(&pool->lock);
	used = (size_t)snprintf(s.text, sizeof(s.text), "%u of %u take flows", serving, all);
	if (waiting)
		snprintf(s.text + used, sizeof(s.text) - used, ", with %s on standby",
			 LB_COUNTED(waiting, "backup"));
	return s;
}

static void health_log_change(const struct lb_rule *rule, const struct lb_health_change *c)
{
	struct standing s = lb_health_log_count(rule);
	const char *name = rule->config->name;
	char buf[LB_BACKEND_NAME_MAX];
	const char *backend = lb_backend_describe(c->backend, buf);

	if (!c->up)
		lb_warn("rule %s: backend %s is down: %s (%u in a row); %s", name, backend,
			c->cause, c->answers, s.text);
	else if (c->was_ms)
		lb_info("rule %s: backend %s is up again after %.1f s; %s", name, backend,
			(double)c->was_ms / 1000, s.text);
	else
		lb_info("rule %s: backend %s is up; %s", name, backend, s.text);
}

/* --- flows of backends that go down or come up: on_down, on_up -------------------------------- */

struct lb_select *lb_health_hold_for_cut(const struct watched *w)
{
	if (w->rule->config->on_down != LB_ON_DOWN_RESET)
		return NULL;
	return lb_standby_hold_for_outage(w->rule, w->backend);
}

void lb_health_cut_down(const struct lb_health_opts *opts, const struct lb_rule *rule,
			struct lb_backend *b)
{
	/* A flow that still connects may yet find another backend. */
	if (rule->config->on_down == LB_ON_DOWN_RESET)
		lb_resets_cut(opts->resets, b, false, LB_REASON_BACKEND_DOWN);
}

/* --- marks ------------------------------------------------------------------------------------ */

static void health_mark(struct watched *w, uint8_t bit, bool on)
{
	lb_select_mark_only(w->rule->select, w->backend, bit, on);
	lb_rebalance_ask(&w->health->rebalancer, &w->rebalance);
}

/* Marks what checks have found. Flows that an upgrade hands over later read it too. */
static void health_mark_checked(struct watched *w, bool up, bool paused)
{
	__atomic_store_n(&w->backend->found_down, !up && !paused, __ATOMIC_RELAXED);
	health_mark(w, LB_BACKEND_DOWN, !up);
	/* This comes last: the clients that wait for the result then look only once more. */
	__atomic_store_n(&w->backend->awaited, false, __ATOMIC_RELEASE);
	lb_health_tell_change(w);
}

/* Keeps clients from the backend until its next check, whose result decides alone. */
static void health_await(struct watched *w)
{
	lb_health_check_set_state(w->check, (struct lb_health){0});
	lb_select_await_only(w->rule->select, w->backend);
	lb_rebalance_ask(&w->health->rebalancer, &w->rebalance);
}

static void health_weigh(struct watched *w, uint32_t weight)
{
	lb_select_weigh_only(w->rule->select, w->backend, weight);
	lb_rebalance_ask(&w->health->rebalancer, &w->rebalance);
}

/* --- slow start ------------------------------------------------------------------------------- */

static void health_step(struct watched *w)
{
	uint64_t all = w->rule->config->health_check.slow_start_ms;
	uint64_t up = health_now_ms(w) - w->slow_from_ms;
	uint32_t whole = w->backend->whole_weight, now = whole;

	if (up < all) {
		now = (uint32_t)(whole * up / all);
		lb_timer_start(w->health->opts.loop, &w->slow,
			       all / SLOW_STEPS < SLOW_STEP_MS ? SLOW_STEP_MS : all / SLOW_STEPS);
	}
	health_weigh(w, now ? now : 1);
}

static void health_on_step(struct lb_timer *t)
{
	health_step(lb_container_of(t, struct watched, slow));
}

void lb_health_reweigh(const struct lb_rule *rule, struct lb_backend *b)
{
	struct watched *w = b->watch;

	if (w && w->slow.armed)
		health_step(w);
	else
		lb_select_weigh_only(rule->select, b, b->whole_weight);
	lb_rebalance_now(rule);
}

/* --- active ----------------------------------------------------------------------------------- */

void lb_health_came_up(struct lb_health_service *h, const struct lb_rule *rule,
		       const struct lb_backend *b)
{
	lb_standby_came_up(h->opts.resets, rule, b);
}

/*
 * Where all clients are one sticky client, it stays with the backend that took over, even if no
 * connection came meanwhile. So it selects once before a failed backend returns, which may be a
 * replaced primary.
 */
static void health_prevent_failback(const struct lb_rule *rule)
{
	const struct lb_sticky_config *config = &rule->config->sticky;
	const struct lb_addr anybody = {.sa.sa_family = AF_INET};
	struct lb_select_ask ask = {.is_ahead = true};
	struct lb_backend *b;

	if (config->ipv4_prefix || config->ipv6_prefix)
		return;
	ask.sticky = lb_rule_hold_client(rule, &anybody, NULL);
	b = ask.sticky ? lb_select_take(rule->select, &ask, NULL) : NULL;
	if (b) {
		lb_sticky_prove(ask.sticky, b);
		lb_select_release(rule->select, b);
	}
	lb_rule_release_client(&ask.sticky);
}

static void health_on_change(const struct lb_health_change *c)
{
	struct watched *w = c->watcher;
	struct lb_select *held =
		c->up ? lb_standby_hold_for_return(w->rule, w->backend) : lb_health_hold_for_cut(w);

	if (c->up && c->was_ms)
		health_prevent_failback(w->rule);
	/* With a slow start, the backend's share begins at next to nothing. */
	if (c->up && w->rule->config->health_check.slow_start_ms) {
		w->slow_from_ms = health_now_ms(w);
		health_step(w);
	}
	health_mark_checked(w, c->up, c->paused);
	health_log_change(w->rule, c);
	if (c->up)
		lb_health_came_up(w->health, w->rule, w->backend);
	else if (!c->paused)
		lb_health_cut_down(&w->health->opts, w->rule, w->backend);
	lb_select_resume(held);
	if (!c->up)
		lb_health_tell_sign(w, LB_HEALTH_SIGN_DOWN);
}

/* --- create and free -------------------------------------------------------------------------- */

static void health_watched_free(void *arg)
{
	struct watched *w = arg;

	lb_failures_drop(&w->failures);
	lb_passive_fini(&w->passive);
	free(w);
}

static struct watched *health_watched_new(struct lb_health_service *h, const struct lb_rule *rule,
					  struct lb_backend *b)
{
	struct watched *w = calloc(1, sizeof(*w));

	if (!w)
		return NULL;
	w->health = h;
	w->rule = rule;
	w->backend = b;
	w->away = true;
	lb_timer_init(&w->back, lb_ejection_on_timer);
	lb_timer_init(&w->slow, health_on_step);
	lb_rebalance_init(&w->rebalance, rule);
	return w;
}

static int health_init_passive(struct watched *w)
{
	w->passive_config = w->rule->config->passive_health;
	return lb_passive_init(&w->passive, &w->passive_config);
}

/* Resets what is known of a backend that has not been watched for a while. */
static void health_forget(struct watched *w)
{
	const struct lb_rule_config *rule = w->rule->config;
	bool unknown = lb_config_awaits_check(rule, w->backend->config) ||
		       (lb_backend_is_awaited(w->backend) &&
			lb_config_is_checked(rule, w->backend->config));

	if (w->passive.out)
		lb_passive_return(&w->passive, &w->passive_config, health_now_ms(w));
	if (lb_backend_is_unproven(w->backend))
		lb_ejection_mark(w, false, LB_PROBATION_NONE);
	__atomic_store_n(&w->backend->found_down, false, __ATOMIC_RELAXED);
	__atomic_store_n(&w->backend->awaited, unknown, __ATOMIC_RELEASE);
	if (!!(w->backend->out & LB_BACKEND_DOWN) != unknown)
		health_mark(w, LB_BACKEND_DOWN, unknown);
	if (w->backend->weight != w->backend->whole_weight)
		health_weigh(w, w->backend->whole_weight);
}

/* See lb_health_known.role. Other daemons compare it with theirs. */
static uint32_t health_role_of(const struct watched *w)
{
	const struct lb_health_check_config *check = &w->rule->config->health_check;
	const struct lb_check_target to = health_target_of(w);
	char host[LB_ADDR_STR_MAX] = "", text[2 * LB_ADDR_STR_MAX];

	if (!check->role)
		return 0;
	if (to.address.sa.sa_family != AF_UNSPEC)
		lb_addr_format_host(&to.address, host);
	snprintf(text, sizeof(text), "%d %d %s %u", (int)check->protocol, (int)check->role, host,
		 (unsigned int)(to.port ?: lb_addr_port(&w->backend->addr)));
	return (uint32_t)lb_hash(text, strlen(text)) | 1;
}

/* Starts the active checks of the backend, or renews them. Returns 0 or -ENOMEM. */
static int health_set_checks(struct watched *w, bool changed)
{
	const struct lb_check_contexts *tls =
		__atomic_load_n(&w->rule->check_tls, __ATOMIC_ACQUIRE);
	const struct lb_rule_config *config = w->rule->config;
	uint32_t role = health_role_of(w);
	bool is_new = !w->check;
	int err;

	w->checked_elsewhere = health_target_of(w).address.sa.sa_family != AF_UNSPEC;
	err = is_new ? lb_health_checks_add(w->health->checks, config,
					    lb_rule_whole(w->rule)->index, tls, w->backend, w,
					    &w->check)
		     : lb_health_checks_renew(w->check, config, tls, changed);
	if (!w->check)
		return err;
	/* What earlier checks have found says nothing about another role. */
	if (is_new ? role || lb_backend_is_awaited(w->backend) : role && role != w->role)
		health_await(w);
	w->role = role;
	return err;
}

/* Starts the checks that the rule configures for the backend. Returns 0 or -ENOMEM. */
static int health_begin(struct watched *w)
{
	const struct lb_rule_config *config = w->rule->config;
	int err = 0;

	health_forget(w);
	if (config->passive_health.enabled && !w->passive.last)
		err = health_init_passive(w);
	if (!err && lb_config_is_checked(config, w->backend->config))
		err = health_set_checks(w, false);
	w->away = err != 0;
	if (!err)
		health_renew_sharing(w);
	return err;
}

static bool health_is_same_passive(const struct lb_passive_health_config *a,
				   const struct lb_passive_health_config *b)
{
	return a->enabled == b->enabled && a->failures == b->failures &&
	       a->window_ms == b->window_ms && a->eject_ms == b->eject_ms &&
	       a->backoff == b->backoff && a->connects_only == b->connects_only &&
	       a->max_ejected_percent == b->max_ejected_percent;
}

/*
 * Follows a change of passive_health. Failures that flows have reported before do not count any
 * more.
 */
static int health_renew_passive(struct watched *w)
{
	const struct lb_passive_health_config *is = &w->rule->config->passive_health;

	if (health_is_same_passive(is, &w->passive_config) || (!is->enabled && !w->passive.last))
		return 0;
	lb_timer_stop(w->health->opts.loop, &w->back);
	w->unproven = false;
	lb_passive_fini(&w->passive);
	w->passive_config = (struct lb_passive_health_config){0};
	if (lb_backend_is_unproven(w->backend))
		lb_ejection_mark(w, false, LB_PROBATION_NONE);
	return is->enabled ? health_init_passive(w) : 0;
}

/* The backend has no checks any more: it takes flows. */
static void health_end_checks(struct watched *w)
{
	health_end_sharing(w);
	lb_health_checks_remove(&w->check);
	lb_timer_stop(w->health->opts.loop, &w->slow);
	if (w->backend->weight != w->backend->whole_weight)
		health_weigh(w, w->backend->whole_weight);
	if (w->backend->out & LB_BACKEND_DOWN)
		health_mark_checked(w, true, false);
}

static int health_renew_checks(struct watched *w, bool changed)
{
	if (lb_config_is_checked(w->rule->config, w->backend->config))
		return health_set_checks(w, changed);
	if (w->check)
		health_end_checks(w);
	return 0;
}

int lb_health_renew(struct lb_health_service *h, const struct lb_rule *rule, struct lb_backend *b,
		    bool changed)
{
	struct watched *w = b->watch;
	int err, one;

	if (!w || w->away)
		return lb_health_watch(h, rule, b);
	err = health_renew_passive(w);
	one = health_renew_checks(w, changed);
	health_renew_sharing(w);
	return err ? err : one;
}

/* Whether the backend is given by name: when it fails, its name is looked up again. */
static bool health_has_name(const struct lb_backend_config *config)
{
	struct lb_addr addr;

	return lb_server_addr_parse(config->addr, &addr) != 0;
}

static bool health_has_checks(const struct lb_rule_config *config)
{
	return config->passive_health.enabled || config->health_check.enabled;
}

bool lb_health_wants_failures(const struct lb_rule_config *config)
{
	bool wants = health_has_checks(config);

	for (size_t i = 0; i < config->backends_count && !wants; i++)
		wants = health_has_name(&config->backends[i]);
	return wants;
}

int lb_health_watch(struct lb_health_service *h, const struct lb_rule *rule, struct lb_backend *b)
{
	struct watched *w = b->watch;

	if (!w && !health_has_checks(rule->config) && !health_has_name(b->config))
		return 0;
	if (!w) {
		w = health_watched_new(h, rule, b);
		if (!w)
			return -ENOMEM;
		b->unwatch = health_watched_free;
		b->probe_begun = lb_ejection_post_probe;
		__atomic_store_n(&b->watch, w, __ATOMIC_RELEASE);
	}
	return w->away ? health_begin(w) : 0;
}

void lb_health_unwatch(struct lb_backend *b)
{
	struct watched *w = b->watch;

	if (w)
		lb_rebalance_finish(&w->rebalance);
	if (!w || w->away)
		return;
	w->away = true;
	health_end_sharing(w);
	lb_health_checks_remove(&w->check);
	lb_confirmation_free(&w->confirmation);
	lb_timer_stop(w->health->opts.loop, &w->back);
	w->unproven = false;
	lb_timer_stop(w->health->opts.loop, &w->slow);
}

struct lb_health_known lb_health_known(const struct lb_backend *b)
{
	const struct watched *w = b->watch;
	struct lb_health_known known = {0};
	uint64_t now;

	if (!w || w->away)
		return known;
	now = health_now_ms(w);
	if (w->check) {
		const struct lb_health state = lb_health_check_state(w->check);

		/* An older daemon would take a pause for "down", and might reset the flows. */
		known.asked = state.asked && !state.paused;
		known.up = state.up;
		known.paused = state.paused;
		known.awaited = lb_backend_is_awaited(b);
		known.role = w->role;
	}
	if (w->passive.out && w->passive.until_ms > now)
		known.ejected_ms = w->passive.until_ms - now;
	/* An ejection that ends at once puts the backend on probation in the next daemon. */
	else if (lb_backend_is_unproven(b))
		known.ejected_ms = 1;
	known.ejected_times = w->passive.times;
	/* Add 1, because 0 means that there is no slow start. */
	if (w->slow.armed)
		known.slow_ms = now - w->slow_from_ms + 1;
	return known;
}

static void health_restore_checked(struct watched *w, const struct lb_health_known *known)
{
	const struct lb_health state = {
		.up = known->up && !known->paused, .paused = known->paused, .asked = true};

	if (!w->check || lb_health_check_state(w->check).asked ||
	    (w->role && w->role != known->role))
		return;
	if (known->awaited)
		health_await(w);
	if (!known->asked && !known->paused)
		return;
	lb_health_check_set_state(w->check, state);
	health_mark_checked(w, state.up, state.paused);
	/* It may have gone down when the other daemon had already lent its flows. */
	if (w->backend->found_down && lb_backend_active(w->backend))
		lb_health_cut_down(&w->health->opts, w->rule, w->backend);
}

static void health_restore_passive(struct watched *w, const struct lb_health_known *known)
{
	uint64_t now = health_now_ms(w);
	uint64_t most = w->passive_config.eject_ms * (w->passive_config.backoff ? 64 : 1);

	if (!known->ejected_ms || !w->passive.last || w->passive.out)
		return;
	lb_passive_restore(&w->passive, known->ejected_times,
			   now + (known->ejected_ms < most ? known->ejected_ms : most));
	lb_ejection_mark(w, true, LB_PROBATION_NONE);
	lb_timer_start(w->health->opts.loop, &w->back, w->passive.until_ms - now);
}

void lb_health_restore(struct lb_backend *b, const struct lb_health_known *known)
{
	struct watched *w = b->watch;
	uint64_t now;

	if (!w || w->away)
		return;
	health_restore_checked(w, known);
	now = health_now_ms(w);
	if (known->slow_ms && known->slow_ms < now && w->rule->config->health_check.slow_start_ms) {
		w->slow_from_ms = now - known->slow_ms;
		health_step(w);
	}
	health_restore_passive(w, known);
}

int lb_health_new(struct lb_health_service **ret, const struct lb_health_opts *opts)
{
	LB_AUTO(lb_health_free) struct lb_health_service *h = calloc(1, sizeof(*h));
	const struct lb_health_checks_opts checks = {
		.loop = opts->loop,
		.changed = health_on_change,
		.answered = health_on_answered,
		.warned = health_on_warned,
		.find_better = health_find_better,
		.vouched = health_on_vouched,
	};
	int err;

	if (!h)
		return -ENOMEM;
	h->opts = *opts;
	lb_list_init(&h->confirmations);
	lb_rebalancer_init(&h->rebalancer, opts->loop);
	err = lb_health_checks_new(&h->checks, &checks);
	if (err)
		return err;
	lb_health_checks_hold(h->checks);
	if (h->opts.peer_health)
		lb_peer_health_listen(h->opts.peer_health, health_on_heard, h);
	*ret = LB_TAKE_PTR(h);
	return 0;
}

void lb_health_begin_checks(struct lb_health_service *h)
{
	lb_health_checks_release(h->checks);
}

void lb_health_follow_sources(struct lb_health_service *h)
{
	lb_health_checks_follow_sources(h->checks);
}

void lb_health_free(struct lb_health_service **ph)
{
	struct lb_health_service *h = *ph;

	if (!h)
		return;
	*ph = NULL;
	lb_confirmations_fini(&h->confirmations);
	lb_health_checks_free(&h->checks);
	lb_rebalancer_fini(&h->rebalancer);
	free(h);
}
