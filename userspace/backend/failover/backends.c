/* SPDX-License-Identifier: MIT */
/*
 * See backends.h. Decides in which order backends come up. This file must never decide which
 * backend gets a flow.
 */
#include "backend/failover/backends.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "backend/check/hang_up.h"
#include "backend/check/slots.h"
#include "backend/failover/backend_set.h"
#include "backend/failover/bypass.h"
#include "backend/failover/drain.h"
#include "backend/failover/dropped.h"
#include "backend/failover/health.h"
#include "backend/failover/standby.h"
#include "base/cleanup.h"
#include "base/fd_budget.h"
#include "base/log.h"
#include "base/signals.h"
#include "loop/thread.h"

/* Interval at which the main thread looks for a signal to stop while names are looked up. */
#define LOOK_MS 100u

/* Work for the watching thread. The main thread waits until it is done. */
struct work {
	struct lb_backends *b;
	struct lb_backends_change *changes;
	size_t count;
	struct lb_rule *rule;
	int err;
	bool matters;              /* only for lb_backends_retire() */
	struct lb_completion done; /* only for lb_backends_prepare() */
};

struct lb_backends {
	struct lb_backend_set_env env;
	struct lb_rule *rules;
	uint32_t rules_max;
	/* not on the stack: the main thread may stop waiting for it */
	struct work preparing;
	/* the backend set of each rule, by lb_rule.index; NULL: the rule is not served */
	struct lb_backend_set **sets;
	struct lb_bypasses *bypasses;
	struct lb_timer look; /* ends lb_backends_look_up() */
	struct lb_thread thread;
};

/* --- pools ------------------------------------------------------------------------------------ */

int lb_backends_build(struct lb_rule *rule, const struct lb_rule_config *config)
{
	int err = lb_pool_new(&rule->pool);

	if (!err)
		err = lb_select_new(&rule->select, rule->pool, config->balance);
	if (err)
		lb_err("rule %s: %s", config->name, strerror(-err));
	return err;
}

static void backends_listen_to_flows(struct lb_rule *rule)
{
	__atomic_store_n(&rule->recovered, lb_health_recovered, __ATOMIC_RELAXED);
	__atomic_store_n(&rule->failed,
			 lb_health_wants_failures(rule->config) ? lb_health_failed : NULL,
			 __ATOMIC_RELAXED);
}

static void backends_on_look(struct lb_timer *t)
{
	struct lb_backends *b = lb_container_of(t, struct lb_backends, look);

	lb_loop_stop(b->env.loop);
}

int lb_backends_look_up(struct lb_backends *b)
{
	int err;

	lb_timer_start(b->env.loop, &b->look, LOOK_MS);
	err = lb_loop_run(b->env.loop);
	lb_timer_stop(b->env.loop, &b->look);
	if (!err && lb_stop_is_pending())
		err = -EINTR;
	if (err)
		lb_err("names of backends cannot be looked up: %s", strerror(-err));
	return err;
}

const struct lb_rule *lb_backends_find_unanswered(const struct lb_backends *b)
{
	for (uint32_t i = 0; i < b->rules_max; i++)
		if (b->sets[i] && lb_backend_set_lacks_answer(b->sets[i]))
			return &b->rules[i];
	return NULL;
}

static void backends_stop_waiting(struct lb_backend_set_env *env)
{
	lb_loop_stop(env->loop);
}

/*
 * Runs the loop until each name has been looked up, or its time is over. Returns 0, or -errno after
 * a message.
 */
static int backends_wait_for_names(struct lb_backends *b)
{
	int err = 0;

	b->env.ready = backends_stop_waiting;
	while (b->env.pending && !err)
		err = lb_backends_look_up(b);
	b->env.ready = NULL;
	return err;
}

/*
 * Checks that every name that must have an address has one. Returns 0, or -EADDRNOTAVAIL after a
 * message.
 */
static int backends_check_names(const struct lb_rule_config *config,
				const struct lb_backend_set *set)
{
	const char *cause = NULL;
	const struct lb_pool_entry *missing = lb_backend_set_missing(set, &cause);

	if (!missing)
		return 0;
	lb_err("rule %s: backend %s: no address for this name: %s", config->name,
	       LB_ENTRY_TEXT(missing), cause);
	return -EADDRNOTAVAIL;
}

static int backends_commit_first(struct lb_rule *rule, struct lb_backend_set *set)
{
	struct lb_backend_set *none = NULL;
	int err = backends_check_names(rule->config, set);

	if (err)
		return err;
	backends_listen_to_flows(rule);
	err = lb_backend_set_commit(set, &none, false);
	if (err)
		lb_err("rule %s: %s", rule->config->name, strerror(-err));
	return err;
}

int lb_backends_add(struct lb_backends *b, struct lb_rule *rules, size_t count)
{
	int err = 0;

	for (size_t i = 0; i < count && !err; i++) {
		err = lb_backend_set_new(&b->sets[rules[i].index], &b->env, &rules[i],
					 rules[i].config, NULL);
		if (err)
			lb_err("rule %s: %s", rules[i].config->name, strerror(-err));
	}
	return err;
}

int lb_backends_resolve(struct lb_backends *b, struct lb_rule *rules, size_t count)
{
	int err = backends_wait_for_names(b);

	for (size_t i = 0; i < count && !err; i++)
		err = backends_commit_first(&rules[i], b->sets[rules[i].index]);
	return err;
}

uint64_t lb_backends_descriptors(const struct lb_backends *b, const struct lb_rule *rules,
				 size_t count)
{
	uint64_t most = lb_check_slots_most(lb_fds_raise_limit());
	uint64_t checks = 0, hang_ups = 0, names = 0, servers = 2;

	for (size_t i = 0; i < count; i++) {
		const struct lb_rule_config *config = rules[i].config;
		const struct lb_backend_set *set = b->sets[rules[i].index];
		uint32_t own = set ? lb_backend_set_names_count(set) : 0;

		names += own;
		if (own && config->resolve.server_count > servers)
			servers = config->resolve.server_count;
		if (set && config->health_check.enabled) {
			uint64_t backends = own ? most : config->backends_count;

			checks += backends;
			hang_ups += backends * lb_hang_ups_wanted(&config->health_check);
		}
	}
	if (names > LB_NAME_LOOKUPS_MAX)
		names = LB_NAME_LOOKUPS_MAX;
	/* A look-up may ask two servers or more, and has a socket for each. */
	return (checks < most ? checks : most) + lb_hang_ups_most(hang_ups) + servers * names;
}

/* --- the thread ------------------------------------------------------------------------------- */

static void backends_on_failed(void *arg, const struct lb_rule *rule, struct lb_backend *backend,
			       enum lb_health_sign sign)
{
	const struct lb_backends *b = arg;

	if (b->sets[rule->index])
		lb_backend_set_failed(b->sets[rule->index], backend, sign);
}

static void backends_on_changed(void *arg)
{
	const struct lb_backends *b = arg;

	if (b->env.changed)
		b->env.changed(b->env.arg);
}

int lb_backends_start(struct lb_backends *b, struct lb_same_host *same_host,
		      struct lb_peer_health *peer_health, const struct lb_flow_stores *stores)
{
	struct lb_health_opts opts = {
		.loop = b->env.loop,
		.peer_health = peer_health,
		.failed = backends_on_failed,
		.changed = backends_on_changed,
		.arg = b,
	};
	struct lb_drains_opts drains = {.loop = b->env.loop, .stores = stores};
	int err = lb_resets_new(&b->env.resets, b->env.loop, stores);

	opts.resets = drains.resets = b->env.resets;
	if (!err)
		err = lb_health_new(&b->env.health, &opts);
	if (!err)
		err = lb_drains_new(&b->env.drains, &drains);
	if (!err)
		err = lb_bypasses_new(&b->bypasses, b->env.loop, b);
	b->env.same_host = same_host;
	b->env.runs = true;
	/*
	 * The pools are filled already. Applying the sets once more begins the watch of their
	 * backends.
	 */
	for (uint32_t i = 0; i < b->rules_max && !err; i++)
		if (b->sets[i])
			err = lb_backend_set_apply(b->sets[i]);
	b->env.has_begun = true;
	if (!err)
		err = lb_thread_start(&b->thread, b->env.loop, "backends");
	if (err)
		lb_err("backends: cannot watch over them: %s", strerror(-err));
	return err;
}

static void backends_do_begin_checks(void *arg)
{
	const struct lb_backends *b = arg;

	lb_health_begin_checks(b->env.health);
}

void lb_backends_begin_checks(struct lb_backends *b)
{
	lb_backends_call(b, backends_do_begin_checks, b);
}

static void backends_do_follow_sources(void *arg)
{
	const struct lb_backends *b = arg;

	lb_health_follow_sources(b->env.health);
}

void lb_backends_follow_sources(struct lb_backends *b)
{
	/* If no message can be posted, each check comes at its usual time. */
	(void)lb_loop_post(b->env.loop, backends_do_follow_sources, b);
}

struct same_host_change {
	struct lb_backends *b;
	struct lb_same_host *same_host;
};

static void backends_do_set_same_host(void *arg)
{
	const struct same_host_change *c = arg;

	c->b->env.same_host = c->same_host;
}

void lb_backends_set_same_host(struct lb_backends *b, struct lb_same_host *same_host)
{
	struct same_host_change c = {b, same_host};

	lb_backends_call(b, backends_do_set_same_host, &c);
}

void lb_backends_stop(struct lb_backends *b)
{
	if (!b)
		return;
	lb_thread_stop(&b->thread);
	lb_drains_stop(b->env.drains);
}

size_t lb_backends_rules(const struct lb_backends *b, struct lb_rule **rules)
{
	*rules = b->rules;
	return b->rules_max;
}

bool lb_backends_is_served(const struct lb_backends *b, size_t index)
{
	return b->sets[index];
}

struct lb_rule *lb_backends_find_rule(const struct lb_backends *b, const char *name)
{
	for (uint32_t i = 0; name && i < b->rules_max; i++)
		if (b->sets[i] && !strcmp(b->rules[i].config->name, name))
			return &b->rules[i];
	return NULL;
}

struct lb_names *lb_backends_names(const struct lb_backends *b)
{
	return b->env.names;
}

struct lb_drains *lb_backends_drains(const struct lb_backends *b)
{
	return b->env.drains;
}

void lb_backends_came_up(const struct lb_backends *b, const struct lb_rule *rule,
			 const struct lb_backend *backend)
{
	lb_health_came_up(b->env.health, rule, backend);
}

static void backends_do_adopted(void *arg)
{
	const struct lb_backends *b = arg;

	for (uint32_t i = 0; i < b->rules_max; i++)
		if (b->sets[i])
			lb_standby_adopted(b->env.resets, &b->rules[i]);
	lb_drains_resume(b->env.drains);
}

void lb_backends_adopted(struct lb_backends *b)
{
	if (lb_loop_post(b->env.loop, backends_do_adopted, b))
		lb_warn("out of memory: the connections of backups and drained backends continue");
}

int lb_backends_post(struct lb_backends *b, void (*fn)(void *arg), void *arg)
{
	return lb_loop_post(b->env.loop, fn, arg);
}

void lb_backends_call(struct lb_backends *b, void (*fn)(void *arg), void *arg)
{
	lb_loop_call(b->env.loop, fn, arg);
}

/* --- a change --------------------------------------------------------------------------------- */

/* Waits until <w> is done. Returns false when a signal to stop comes first. */
static bool backends_work_wait(struct work *w)
{
	while (!lb_stop_is_pending())
		if (lb_completion_wait_ms(&w->done, 1, LOOK_MS))
			return true;
	return lb_completion_wait_ms(&w->done, 1, 0);
}

static void backends_on_ready(struct lb_backend_set_env *env)
{
	env->ready = NULL;
	lb_complete(&lb_container_of(env, struct lb_backends, env)->preparing.done);
}

static void backends_do_prepare(void *arg)
{
	struct work *w = arg;
	struct lb_backend_set_env *env = &w->b->env;

	for (size_t i = 0; i < w->count && !w->err; i++) {
		struct lb_backends_change *c = &w->changes[i];
		struct lb_backend_set *old = w->b->sets[c->rule->index];

		if (!c->unchanged || !lb_backend_set_can_stay(old))
			w->err = lb_backend_set_new(&c->set, env, c->rule, c->config, old);
	}
	if (w->err || !env->pending)
		lb_complete(&w->done);
	else
		env->ready = backends_on_ready;
}

int lb_backends_prepare(struct lb_backends *b, struct lb_backends_change *changes, size_t count)
{
	struct work *w = &b->preparing;
	int err;

	*w = (struct work){.b = b, .changes = changes, .count = count, .done = LB_COMPLETION_INIT};
	err = lb_loop_post(b->env.loop, backends_do_prepare, w);
	if (!err)
		err = backends_work_wait(w) ? w->err : -EINTR;
	if (err)
		lb_err("names of backends cannot be looked up: %s", strerror(-err));
	for (size_t i = 0; i < count && !err; i++)
		if (changes[i].set)
			err = backends_check_names(changes[i].config, changes[i].set);
	return err;
}

/* Returns 0 or -ENOMEM. */
static int backends_commit_one(struct lb_backends *b, struct lb_backends_change *c)
{
	struct lb_backend_set **current = &b->sets[c->rule->index];
	struct lb_backend_set *old = *current;

	c->rule->config = c->config;
	if (!c->set)
		return lb_backend_set_keep(old, c->checks_changed);
	backends_listen_to_flows(c->rule);
	if (old && c->by_file)
		lb_backend_set_note_dropped(c->set, old);
	*current = LB_TAKE_PTR(c->set);
	return lb_backend_set_commit(*current, &old, c->checks_changed);
}

static void backends_do_commit(void *arg)
{
	struct work *w = arg;

	for (size_t i = 0; i < w->count; i++)
		if (backends_commit_one(w->b, &w->changes[i]))
			lb_warn("rule %s: short of memory: it is not yet as it should be",
				w->changes[i].config->name);
}

void lb_backends_commit(struct lb_backends *b, struct lb_backends_change *changes, size_t count)
{
	lb_loop_call(b->env.loop, backends_do_commit,
		     &(struct work){.b = b, .changes = changes, .count = count});
}

static void backends_hurry_name(void *arg, struct lb_name *n, const struct lb_name_state *state)
{
	lb_name_hurry(n);
}

static void backends_do_look_up(void *backends)
{
	const struct lb_backends *b = backends;

	lb_names_each(b->env.names, backends_hurry_name, NULL);
}

void lb_backends_look_up_again(struct lb_backends *b)
{
	lb_backends_call(b, backends_do_look_up, b);
}

static void backends_do_abort(void *arg)
{
	struct work *w = arg;

	w->b->env.ready = NULL;
	for (size_t i = 0; i < w->count; i++)
		lb_backend_set_free(&w->changes[i].set);
}

void lb_backends_abort(struct lb_backends *b, struct lb_backends_change *changes, size_t count)
{
	lb_loop_call(b->env.loop, backends_do_abort,
		     &(struct work){.b = b, .changes = changes, .count = count});
}

static void backends_do_retire(void *arg)
{
	struct work *w = arg;
	struct lb_rule *rule = w->rule;

	__atomic_store_n(&rule->failed, NULL, __ATOMIC_RELAXED);
	w->matters = lb_backend_set_retire(w->b->sets[rule->index]);
	lb_backend_set_free(&w->b->sets[rule->index]);
}

bool lb_backends_retire(struct lb_backends *b, struct lb_rule *rule)
{
	struct work w = {.b = b, .rule = rule};

	lb_loop_call(b->env.loop, backends_do_retire, &w);
	return w.matters;
}

void lb_backends_free_pool(struct lb_rule *rule)
{
	if (rule->pool)
		lb_dropped_forget(rule->pool, true);
	lb_select_free(&rule->select);
	lb_pool_free(&rule->pool);
}

/*
 * Frees the pool of a rule that has no flow any more, if there are no other references to its
 * backends. All messages that its flows have posted to this thread came before, and have been
 * handled.
 */
static void backends_do_try_free(void *arg)
{
	struct work *w = arg;
	struct lb_rule *rule = w->rule;

	lb_backend_set_empty(&w->b->env, rule);
	w->err = lb_pool_is_unused(rule->pool) ? 0 : -EBUSY;
	if (!w->err) {
		/* Other functions of this thread skip elements without a config. */
		rule->config = NULL;
		lb_backends_free_pool(rule);
	}
}

bool lb_backends_try_free(struct lb_backends *b, struct lb_rule *rule)
{
	struct work w = {.b = b, .rule = rule};

	lb_loop_call(b->env.loop, backends_do_try_free, &w);
	return !w.err;
}

/* --- create and free -------------------------------------------------------------------------- */

int lb_backends_new(struct lb_backends **ret, const struct lb_backends_opts *opts)
{
	LB_AUTO(lb_backends_free) struct lb_backends *b = calloc(1, sizeof(*b));
	struct lb_names_opts names = lb_backend_set_names_opts;
	int err;

	if (!b)
		return -ENOMEM;
	b->rules = opts->rules;
	b->rules_max = opts->rules_max;
	b->env.graft = opts->graft;
	b->env.ports = opts->ports;
	b->env.changed = opts->changed;
	b->env.arg = opts->arg;
	lb_timer_init(&b->look, backends_on_look);
	b->sets = calloc(opts->rules_max + 1, sizeof(struct lb_backend_set *));
	if (!b->sets)
		return -ENOMEM;
	err = lb_loop_new(&b->env.loop);
	names.loop = b->env.loop;
	if (!err)
		err = lb_names_new(&b->env.names, &names);
	if (!err)
		*ret = LB_TAKE_PTR(b);
	return err;
}

void lb_backends_free(struct lb_backends **pb)
{
	struct lb_backends *b = *pb;

	if (!b)
		return;
	*pb = NULL;
	for (uint32_t i = 0; b->sets && i < b->rules_max; i++)
		lb_backend_set_free(&b->sets[i]);
	free(b->sets);
	lb_names_free(&b->env.names);
	lb_bypasses_free(&b->bypasses);
	lb_drains_free(&b->env.drains);
	lb_health_free(&b->env.health);
	lb_resets_free(&b->env.resets);
	lb_loop_free(b->env.loop);
	free(b);
}
