/* SPDX-License-Identifier: MIT */
/* See backend_set.h. An address must never leave a pool because no server answered for its name. */
#include "backend/failover/backend_set.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "backend/failover/absent.h"
#include "backend/failover/drain.h"
#include "backend/failover/dropped.h"
#include "backend/failover/standby.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/server_addr.h"
#include "config/portless.h"
#include "config/probe.h"
#include "config/source.h"
#include "kernel/same_host/same_host.h"

/* Time until the next try after a change that found no memory. */
#define RETRY_MS 1000u
/* An address has failed if no connect succeeds for this time after one that did not. */
#define VERDICT_MS 100u
/* Interval at which a name that uses all its addresses is checked for one that works. */
#define SEARCH_MS 1000u
/* Size of a list of addresses in the log. */
#define LIST_BYTES 256

/* An entry of `backends`: an address or a name. */
struct item {
	struct lb_backend_set *set;
	const struct lb_backend_config *config; /* borrowed from the configuration of the set */
	/* the entry in the pool; until the commit <twin> owns it; NULL: a newer set owns it */
	struct lb_pool_entry *entry;
	struct lb_name *name;       /* NULL: the address is numeric, or <twin> has the name */
	struct lb_resolved numeric; /* the address, if it is numeric */
	/* With `addresses: first`: whether the address in use works, or which one does. */
	struct lb_timer look;
	struct lb_backend *suspect; /* may have failed; with a reference; NULL: none */
	bool down;                  /* its health checks have found <suspect> down */
	struct item *twin;          /* before the commit: the same entry in the old set */
	bool stays;                 /* it is the <twin> of an item that is about to serve */
	bool returns;               /* an earlier reload has removed <entry> */
	bool resumes;               /* and it goes on as it was: see dropped.h */
	bool pending;               /* its first look-up has not ended yet */
	char cause[64];             /* why the last look-up failed */
};

struct lb_backend_set {
	struct lb_backend_set_env *env;
	const struct lb_rule *rule;
	const struct lb_rule_config *config; /* when the set is in force, this is rule->config */
	struct item **items;
	bool in_force;
	bool is_numeric; /* each entry is an address that always means the same */
	uint32_t count;
	uint32_t next; /* where the search for a twin begins: most entries keep their order */
	struct lb_timer retry;
};

/* Whether the entry stands for SRV records or a Kubernetes service. */
static bool backend_set_is_service(const struct lb_backend_config *config)
{
	return lb_config_is_srv(config->host, config->port) || lb_config_is_service(config->host);
}

static struct lb_name *backend_set_name_of(const struct item *p)
{
	return p->name || !p->twin ? p->name : p->twin->name;
}

static uint32_t backend_set_addresses_of(const struct item *p, const struct lb_resolved **ret)
{
	if (backend_set_name_of(p))
		return lb_name_addresses(backend_set_name_of(p), ret);
	*ret = &p->numeric;
	return 1;
}

/* --- the pool --------------------------------------------------------------------------------- */

/* Keeps the daemon from binding the ports that <b> needs if it is on this host. */
static void backend_set_list_ports(const struct lb_backend_set *r, const struct item *p,
				   struct lb_backend *b)
{
	const struct lb_check_target to = lb_config_check_target(r->config, p->config);
	struct lb_addr checked = to.address.sa.sa_family ? to.address : b->addr;

	lb_addr_set_port(&checked, to.port ? to.port : lb_addr_port(&b->addr));
	lb_server_port_set(&b->server_port, &b->addr, lb_config_is_udp(r->config));
	lb_server_port_set(&b->check_port,
			   lb_config_is_checked(r->config, p->config) ? &checked : NULL,
			   r->config->health_check.by_datagram);
}

/*
 * Sets the addresses that connections to <b> leave from: those of its entry, else those of the
 * rule. Returns 0 or -ENOMEM.
 */
static int backend_set_choose_sources(const struct lb_backend_set *r, const struct item *p,
				      struct lb_backend *b)
{
	const struct lb_sources_env env = {.ports = r->env->ports,
					   .port_min = r->env->graft.port_min,
					   .port_max = r->env->graft.port_max};
	const struct lb_source_config source = lb_config_source(r->config, p->config);

	backend_set_list_ports(r, p, b);
	if (!source.client) {
		(void)lb_causes_source(b, LB_TROUBLE_NO_WAY_BACK, NULL);
		(void)lb_causes_source(b, LB_TROUBLE_MASQUERADED, NULL);
	}
	return lb_sources_set(b, &env, source.own, source.count, source.client);
}

/*
 * Sets what a backend must have before it is in the pool, where workers see it. Returns 0 or
 * -ENOMEM.
 */
static int backend_set_prepare_backend(const struct lb_backend_set *r, const struct item *p,
				       struct lb_backend *b)
{
	const struct lb_backend_set_env *env = r->env;

	b->same_host = env->same_host && lb_same_host_covers(env->same_host, &b->addr);
	return backend_set_choose_sources(r, p, b);
}

static int backend_set_make_backend(const struct lb_backend_set *r, const struct item *p,
				    const struct lb_addr *addr, struct lb_backend **ret)
{
	const struct lb_rule_config *config = r->config;
	bool shared = p->name && (config->resolve.addresses == LB_RESOLVE_ADDRESSES_ALL ||
				  backend_set_is_service(p->config));
	struct lb_backend *b;
	int err = lb_pool_new_backend(p->entry, config, addr, shared, &b);

	if (err)
		return err;
	err = backend_set_prepare_backend(r, p, b);
	if (err)
		lb_pool_put(&b);
	else
		*ret = b;
	return err;
}

/* An array of backends, with a reference to each. */
struct held {
	struct lb_backend **at;
	uint32_t count;
	uint32_t next; /* where a search begins: most backends keep their order */
};

static struct lb_backend *backend_set_find(struct held *held, const struct item *p,
					   const struct lb_addr *addr)
{
	for (uint32_t i = 0; i < held->count; i++) {
		struct lb_backend *b = held->at[held->next++ % held->count];

		if (b->entry == p->entry && lb_addr_equal(&b->addr, addr))
			return lb_pool_hold(b);
	}
	return lb_pool_find_left(p->entry, addr);
}

/* Adds the backend at <at> to <fresh>: the one that exists already, or a new one. */
static int backend_set_add(const struct lb_backend_set *r, const struct item *p,
			   const struct lb_resolved *at, struct held *old, struct held *fresh)
{
	struct lb_backend *b = backend_set_find(old, p, &at->addr);
	int err = b ? backend_set_choose_sources(r, p, b)
		    : backend_set_make_backend(r, p, &at->addr, &b);

	if (!b)
		return err;
	/* An address that returns to its name has not been checked meanwhile. */
	if (b->out & LB_BACKEND_LEFT && lb_config_awaits_check(r->config, p->config))
		lb_select_await_only(r->rule->select, b);
	lb_pool_rank(b, at->weight, at->rank);
	fresh->at[fresh->count++] = b;
	return err;
}

/* Fills <fresh> with the backends of all entries. fresh->at has space for all of them. */
static int backend_set_fill(const struct lb_backend_set *r, struct held *old, struct held *fresh)
{
	int err = 0;

	for (uint32_t i = 0; i < r->count; i++) {
		const struct lb_resolved *addrs;
		uint32_t n = backend_set_addresses_of(r->items[i], &addrs);

		for (uint32_t j = 0; j < n && !err; j++)
			err = backend_set_add(r, r->items[i], &addrs[j], old, fresh);
	}
	return err;
}

static uint32_t backend_set_count_addresses(const struct lb_backend_set *r)
{
	uint32_t n = 0;

	for (uint32_t i = 0; i < r->count; i++) {
		const struct lb_resolved *addrs;

		n += backend_set_addresses_of(r->items[i], &addrs);
	}
	return n;
}

/*
 * Ends the checks of backends that have left the pool, before the last reference to them is
 * dropped. Begins the checks of new backends.
 */
static int backend_set_watch(const struct lb_backend_set *r, const struct held *old,
			     const struct held *fresh)
{
	int err = 0;

	if (!r->env->health)
		return 0;
	for (uint32_t i = 0; i < old->count; i++) {
		if (!(__atomic_load_n(&old->at[i]->out, __ATOMIC_RELAXED) & LB_BACKEND_LEFT))
			continue;
		lb_health_unwatch(old->at[i]);
		lb_absent_review(old->at[i]);
		lb_drain_note_removed(r->env->drains, old->at[i]);
		if (r->env->changed && lb_backend_active(old->at[i]))
			r->env->changed(r->env->arg);
	}
	for (uint32_t i = 0; i < fresh->count; i++) {
		int one = lb_health_watch(r->env->health, r->rule, fresh->at[i]);

		lb_absent_review(fresh->at[i]);
		/* A backend that returns to the set may have been draining when it left. */
		if (!(__atomic_load_n(&fresh->at[i]->out, __ATOMIC_RELAXED) & LB_BACKEND_DRAINS))
			(void)lb_drain_end(r->env->drains, r->rule, fresh->at[i]);
		if (!one)
			one = lb_drain_follow(r->env->drains, r->rule, fresh->at[i]);
		err = err ? err : one;
	}
	return err;
}

static int backend_set_apply(struct lb_backend_set *r)
{
	struct held old = {0}, fresh = {0};
	int err = lb_pool_snapshot(r->rule->pool, &old.at, &old.count);

	if (err)
		return err;
	lb_absent_review_all(r->rule->pool, false);
	fresh.at = calloc(backend_set_count_addresses(r) + 1, sizeof(struct lb_backend *));
	err = fresh.at ? backend_set_fill(r, &old, &fresh) : -ENOMEM;
	if (!err)
		err = lb_select_change(r->rule->select, fresh.at, fresh.count, r->config->balance);
	if (!err)
		err = backend_set_watch(r, &old, &fresh);
	lb_pool_snapshot_free(&fresh.at, fresh.count);
	lb_pool_snapshot_free(&old.at, old.count);
	return err;
}

/* Brings the pool up to date. <before>: which backends served before the change. */
static int backend_set_change(struct lb_backend_set *r, const struct lb_select_serving *before)
{
	int err = backend_set_apply(r);

	if (r->env->has_begun)
		lb_standby_reordered(r->env->resets, r->rule, before);
	if (err)
		lb_timer_start(r->env->loop, &r->retry, RETRY_MS);
	return err;
}

int lb_backend_set_apply(struct lb_backend_set *r)
{
	const struct lb_select_serving before = lb_select_serving(r->rule->select);
	struct lb_select *held = lb_standby_hold_for_reorder(r->rule);
	int err = backend_set_change(r, &before);

	lb_select_resume(held);
	return err;
}

static void backend_set_on_retry(struct lb_timer *t)
{
	(void)lb_backend_set_apply(lb_container_of(t, struct lb_backend_set, retry));
}

/* --- names ------------------------------------------------------------------------------------ */

static void backend_set_list_addresses(const struct item *p, char list[LIST_BYTES])
{
	const struct lb_resolved *addrs;
	uint32_t n = backend_set_addresses_of(p, &addrs);
	size_t at = 0;

	list[0] = '\0';
	for (uint32_t i = 0; i < n; i++) {
		char text[LB_ADDR_STR_MAX];
		size_t len = strlen(lb_server_addr_format(&addrs[i].addr, text));

		if (at + len + sizeof(", and 999 more") > LIST_BYTES) {
			snprintf(list + at, LIST_BYTES - at, ", and %u more", n - i);
			return;
		}
		at += (size_t)snprintf(list + at, LIST_BYTES - at, "%s%s", i ? ", " : "", text);
	}
}

static void backend_set_on_changed(struct item *p)
{
	struct lb_backend_set *r = p->set;
	char list[LIST_BYTES], suspect[LB_ADDR_STR_MAX];
	int err;

	/* A set comes into force when all of its names have been looked up. */
	if (!r->in_force)
		return;
	err = lb_backend_set_apply(r);
	backend_set_list_addresses(p, list);
	if (err)
		lb_err("rule %s: backend %s is to stand for %s: %s; it is tried again",
		       r->config->name, LB_ENTRY_TEXT(p->entry), list, strerror(-err));
	else if (!*list)
		lb_warn("rule %s: backend %s has no endpoint now; it gets no flows",
			r->config->name, LB_ENTRY_TEXT(p->entry));
	else if (p->suspect)
		lb_warn("rule %s: backend %s stands for %s now, because %s has failed",
			r->config->name, LB_ENTRY_TEXT(p->entry), list,
			lb_server_addr_format(&p->suspect->addr, suspect));
	else
		lb_info("rule %s: backend %s stands for %s now", r->config->name,
			LB_ENTRY_TEXT(p->entry), list);
}

static void backend_set_on_failed(struct item *p, const char *cause)
{
	const struct lb_resolved *addrs;
	uint32_t n = lb_name_addresses(p->name, &addrs);
	const char *rule = p->set->config->name, *name = LB_ENTRY_TEXT(p->entry);

	snprintf(p->cause, sizeof(p->cause), "%s", cause);
	if (n)
		lb_warn("rule %s: the address of backend %s cannot be looked up: %s; it stays as "
			"it was",
			rule, name, cause);
	else if (!p->set->config->resolve.required || p->set->in_force ||
		 p->config->origin == LB_BACKEND_ADDED_BEFORE)
		lb_warn("rule %s: the address of backend %s cannot be looked up: %s; it gets no "
			"flows",
			rule, name, cause);
}

static void backend_set_on_event(void *owner, enum lb_name_event event, const char *cause)
{
	struct item *p = owner;

	if (event == LB_NAME_CHANGED)
		backend_set_on_changed(p);
	else if (event == LB_NAME_FAILED)
		backend_set_on_failed(p, cause);
	else if (event == LB_NAME_RECOVERED)
		lb_info("rule %s: the address of backend %s can be looked up again",
			p->set->config->name, LB_ENTRY_TEXT(p->entry));
}

/*
 * Logs that a service has no endpoint at its first look-up. No event reports it, because nothing
 * has changed. If the rule needs the service, the start fails with a message of its own.
 */
static void backend_set_log_empty(const struct item *p)
{
	const struct lb_resolved *addrs;

	if (!lb_name_addresses(p->name, &addrs) && !p->set->config->resolve.required)
		lb_warn("rule %s: backend %s has no endpoint yet; it gets no flows",
			p->set->config->name, LB_ENTRY_TEXT(p->entry));
}

static void backend_set_on_asked(void *owner, bool good)
{
	struct item *p = owner;
	struct lb_backend_set_env *env = p->set->env;
	const struct lb_resolved *addrs;

	lb_causes_looked_up(p->entry, lb_name_addresses(p->name, &addrs), lb_name_cause(p->name));
	__atomic_fetch_add(&p->entry->lookups, 1, __ATOMIC_RELAXED);
	if (!good)
		__atomic_fetch_add(&p->entry->lookup_failures, 1, __ATOMIC_RELAXED);
	if (!p->pending)
		return;
	if (good)
		backend_set_log_empty(p);
	p->pending = false;
	if (!--env->pending && env->ready)
		env->ready(env);
}

const struct lb_names_opts lb_backend_set_names_opts = {.event = backend_set_on_event,
							.asked = backend_set_on_asked};

const struct lb_pool_entry *lb_backend_set_missing(const struct lb_backend_set *r,
						   const char **cause)
{
	for (uint32_t i = 0; i < r->count && r->config->resolve.required; i++) {
		const struct lb_resolved *addrs;

		if (backend_set_addresses_of(r->items[i], &addrs) ||
		    r->items[i]->config->origin == LB_BACKEND_ADDED_BEFORE)
			continue;
		*cause = r->items[i]->cause;
		if (!**cause && backend_set_is_service(r->items[i]->config))
			*cause = "the service has no endpoint";
		else if (!**cause)
			*cause = "it cannot be looked up";
		return r->items[i]->entry;
	}
	return NULL;
}

bool lb_backend_set_lacks_answer(const struct lb_backend_set *r)
{
	bool unknown = false, served = false;

	for (uint32_t i = 0; i < r->count; i++) {
		const struct item *p = r->items[i];
		const struct lb_resolved *addrs;

		if (p->name && lb_name_is_awaited(p->name))
			return true;
		served = served || (backend_set_addresses_of(p, &addrs) && !p->config->backup);
		unknown = unknown || (p->name && !lb_name_is_known(p->name));
	}
	return unknown && !served;
}

uint32_t lb_backend_set_names_count(const struct lb_backend_set *r)
{
	uint32_t n = 0;

	for (uint32_t i = 0; i < r->count; i++)
		n += backend_set_name_of(r->items[i]) != NULL;
	return n;
}

/* --- addresses that fail: `addresses: first` -------------------------------------------------- */

static void backend_set_start_search(struct item *p)
{
	struct held all = {0};

	if (!lb_pool_snapshot(p->set->rule->pool, &all.at, &all.count))
		for (uint32_t i = 0; i < all.count; i++)
			all.at[i]->served_then = lb_backend_served(all.at[i]);
	lb_pool_snapshot_free(&all.at, all.count);
	lb_timer_start(p->set->env->loop, &p->look, SEARCH_MS);
}

/* Uses the first address again that has served a client since the search began. */
static void backend_set_search(struct item *p)
{
	struct held all = {0};

	if (lb_pool_snapshot(p->set->rule->pool, &all.at, &all.count))
		all.count = 0;
	for (uint32_t i = 0; i < all.count; i++) {
		const struct lb_backend *b = all.at[i];

		if (b->entry == p->entry && lb_backend_served(b) != b->served_then)
			lb_name_prefer(p->name, &b->addr);
	}
	lb_pool_snapshot_free(&all.at, all.count);
	if (lb_name_is_searching(p->name))
		lb_timer_start(p->set->env->loop, &p->look, SEARCH_MS);
}

static void backend_set_check_suspect(struct item *p)
{
	const struct lb_backend *b = p->suspect;

	if (p->down || lb_backend_served(b) == b->served_then)
		lb_name_avoid(p->name, &b->addr);
	lb_pool_put(&p->suspect);
	if (lb_name_is_searching(p->name))
		backend_set_start_search(p);
}

static void backend_set_on_look(struct lb_timer *t)
{
	struct item *p = lb_container_of(t, struct item, look);

	if (p->suspect)
		backend_set_check_suspect(p);
	else
		backend_set_search(p);
}

static struct item *backend_set_find_item(const struct lb_backend_set *r,
					  const struct lb_pool_entry *entry)
{
	for (uint32_t i = 0; i < r->count; i++)
		if (r->items[i]->entry == entry)
			return r->items[i];
	return NULL;
}

void lb_backend_set_failed(struct lb_backend_set *r, struct lb_backend *b, enum lb_health_sign sign)
{
	struct item *p = backend_set_find_item(r, b->entry);

	if (!p || !p->name)
		return;
	lb_name_hurry(p->name);
	/* A name has one suspect at a time, so this backend may have gone down unheeded. */
	if (sign == LB_HEALTH_SIGN_CHECK &&
	    __atomic_load_n(&b->out, __ATOMIC_RELAXED) & LB_BACKEND_DOWN)
		sign = LB_HEALTH_SIGN_DOWN;
	if (sign == LB_HEALTH_SIGN_CHECK || !lb_name_can_avoid(p->name, &b->addr))
		return;
	if (!p->suspect) {
		p->suspect = lb_pool_hold(b);
		p->down = false;
		b->served_then = lb_backend_served(b);
		lb_timer_start(r->env->loop, &p->look, VERDICT_MS);
	}
	if (sign == LB_HEALTH_SIGN_DOWN && p->suspect == b) {
		p->down = true;
		lb_timer_start(r->env->loop, &p->look, 0);
	}
}

/* --- from the old set to the new one ---------------------------------------------------------- */

/*
 * Moves the pool entry and the name from the old set's item to <p>. If <p> has looked up the name
 * too, the new answer counts.
 */
static void backend_set_inherit(struct item *p)
{
	struct item *twin = p->twin;

	if (!twin)
		return;
	twin->entry = NULL;
	if (!p->name && twin->name) {
		p->name = LB_TAKE_PTR(twin->name);
		lb_name_move(p->name, p, &p->set->config->resolve);
		if (lb_name_is_searching(p->name))
			lb_timer_start(p->set->env->loop, &p->look, SEARCH_MS);
		memcpy(p->cause, twin->cause, sizeof(p->cause));
	}
	p->twin = NULL;
}

/*
 * Renews the watch of all backends that are in the pool. New backends are not there yet:
 * backend_set_watch() begins to watch them.
 */
static int backend_set_renew_all(const struct lb_backend_set *r, bool changed)
{
	struct lb_backend **all = NULL;
	uint32_t count = 0;
	int err = lb_pool_snapshot(r->rule->pool, &all, &count);

	for (uint32_t i = 0; i < count; i++) {
		int one = lb_health_renew(r->env->health, r->rule, all[i], changed);

		/*
		 * Backends that are to drain by the configuration begin to do so when the set is
		 * applied.
		 */
		if (!(__atomic_load_n(&all[i]->out, __ATOMIC_RELAXED) & LB_BACKEND_DRAINS))
			(void)lb_drain_end(r->env->drains, r->rule, all[i]);
		err = err ? err : one;
	}
	lb_pool_snapshot_free(&all, count);
	return err;
}

/* Whether <entry> has been drained to the end, which is how a deploy prepares its removal. */
static bool backend_set_is_drained(const struct lb_pool_entry *entry)
{
	const struct lb_pool *pool = entry->pool;

	if (!(entry->out & LB_BACKEND_DRAINS))
		return false;
	for (uint32_t i = 0; i < pool->count; i++)
		if (pool->backends[i]->entry == entry && lb_backend_active(pool->backends[i]))
			return false;
	return true;
}

void lb_backend_set_note_dropped(const struct lb_backend_set *r, struct lb_backend_set *old)
{
	for (uint32_t i = 0; i < r->count; i++)
		if (r->items[i]->twin)
			r->items[i]->twin->stays = true;
	for (uint32_t i = 0; i < old->count; i++)
		if (!old->items[i]->stays && !backend_set_is_drained(old->items[i]->entry))
			(void)lb_dropped_note(old->rule, old->items[i]->entry);
}

static bool backend_set_is_same_string(const char *a, const char *b)
{
	return a && b ? !strcmp(a, b) : a == b;
}

/* Whether lb_pool_settle() has anything to do for <p>. It visits every backend of the pool. */
static bool backend_set_needs_settling(const struct item *p)
{
	const struct lb_backend_config *was = p->twin ? p->twin->config : NULL, *is = p->config;

	return !was || was->weight != is->weight || was->backup != is->backup ||
	       was->drain != is->drain || was->origin != is->origin ||
	       was->check.enabled != is->check.enabled ||
	       was->max_connections != is->max_connections ||
	       !backend_set_is_same_string(was->name, is->name) ||
	       p->twin->set->config->hash_by != p->set->config->hash_by ||
	       p->twin->set->config->backend_connection_limit !=
		       p->set->config->backend_connection_limit;
}

int lb_backend_set_commit(struct lb_backend_set *r, struct lb_backend_set **old,
			  bool checks_changed)
{
	const struct lb_rule_config *config = r->config;
	const struct lb_select_serving before = lb_select_serving(r->rule->select);
	struct lb_select *held = lb_standby_hold_for_reorder(r->rule);
	uint32_t terms = __atomic_load_n(&lb_rule_whole(r->rule)->terms, __ATOMIC_RELAXED);
	int err, one = 0;

	for (uint32_t i = 0; i < r->count; i++) {
		bool listed = r->items[i]->twin != NULL;

		if (backend_set_needs_settling(r->items[i]))
			lb_pool_settle(r->items[i]->entry, config, &config->backends[i]);
		backend_set_inherit(r->items[i]);
		if (r->items[i]->returns && !r->items[i]->resumes)
			lb_pool_reset_entry(r->items[i]->entry, config);
		if (listed)
			continue;
		__atomic_store_n(&r->items[i]->entry->terms, terms, __ATOMIC_RELAXED);
		lb_pool_list_entry(r->items[i]->entry);
	}
	lb_select_set_sticky(r->rule->select, config);
	lb_select_set_backups(r->rule->select, config->backups);
	__atomic_store_n(&r->rule->pool->keeps_clients, lb_config_rule_has_source_client(config),
			 __ATOMIC_RELAXED);
	r->in_force = true;
	if (r->env->health)
		one = backend_set_renew_all(r, checks_changed);
	err = backend_set_change(r, &before);
	for (uint32_t i = 0; i < r->count; i++)
		if (r->items[i]->resumes)
			lb_dropped_restore(r->rule, r->items[i]->entry);
	lb_select_resume(held);
	/*
	 * Free the old set after the change: by then the backends of removed entries have left the
	 * pool.
	 */
	lb_backend_set_free(old);
	lb_dropped_forget(r->rule->pool, false);
	lb_absent_review_all(r->rule->pool, false);
	return err ? err : one;
}

/* The interface in "[fe80::1%eth0]:80" may get another index. */
static bool backend_set_names_interface(const struct item *p)
{
	return p->numeric.addr.sa.sa_family == AF_INET6 && p->numeric.addr.in6.sin6_scope_id;
}

bool lb_backend_set_can_stay(const struct lb_backend_set *r)
{
	const char *cause;

	if (r->is_numeric)
		return true;
	for (uint32_t i = 0; i < r->count; i++)
		if (backend_set_names_interface(r->items[i]))
			return false;
	return !lb_backend_set_missing(r, &cause);
}

int lb_backend_set_keep(struct lb_backend_set *r, bool checks_changed)
{
	const struct lb_rule_config *config = r->rule->config;
	/* A rule that the two configurations share has its backends where they were. */
	const bool is_shared = config->backends == r->config->backends;

	r->config = config;
	for (uint32_t i = 0; i < r->count && !(is_shared && r->is_numeric); i++) {
		struct item *p = r->items[i];

		p->config = &config->backends[i];
		if (p->name)
			lb_name_move(p->name, p, &config->resolve);
	}
	/* Of all that watches a backend, only its checks point to the memory of the rule. */
	return config->health_check.enabled && !is_shared ? backend_set_renew_all(r, checks_changed)
							  : 0;
}

bool lb_backend_set_retire(struct lb_backend_set *r)
{
	struct lb_pool *pool = r->rule->pool;
	bool matters = false;

	for (uint32_t i = 0; i < r->count; i++)
		matters |= lb_dropped_note(r->rule, r->items[i]->entry);
	/* Only this thread changes the pool, so it may read it without the lock. */
	for (uint32_t i = 0; i < pool->count; i++)
		lb_health_unwatch(pool->backends[i]);
	return matters;
}

void lb_backend_set_empty(struct lb_backend_set_env *env, const struct lb_rule *rule)
{
	struct held old = {0};

	lb_absent_review_all(rule->pool, true);
	if (lb_pool_snapshot(rule->pool, &old.at, &old.count))
		return;
	if (!lb_select_change(rule->select, NULL, 0, rule->config->balance))
		for (uint32_t i = 0; i < old.count; i++)
			lb_drain_note_removed(env->drains, old.at[i]);
	lb_pool_snapshot_free(&old.at, old.count);
}

/* --- life ------------------------------------------------------------------------------------- */

static void backend_set_item_free(struct item **pp)
{
	struct item *p = *pp;

	if (!p)
		return;
	*pp = NULL;
	lb_timer_stop(p->set->env->loop, &p->look);
	lb_pool_put(&p->suspect);
	lb_name_remove(&p->name);
	if (p->pending)
		p->set->env->pending--;
	if (p->entry && !p->twin)
		lb_pool_remove_entry(p->entry);
	free(p);
}

static struct item *backend_set_find_twin(struct lb_backend_set *old,
					  const struct lb_backend_config *config)
{
	for (uint32_t i = 0; old && i < old->count; i++) {
		struct item *p = old->items[old->next++ % old->count];

		if (lb_pool_entry_is(p->entry, config))
			return p;
	}
	return NULL;
}

/* Whether addresses that were looked up with the settings <was> are also an answer for <is>. */
static bool backend_set_is_answer_good(const struct lb_resolve_config *was,
				       const struct lb_resolve_config *is)
{
	if (was->addresses != is->addresses || was->family != is->family ||
	    was->server_count != is->server_count ||
	    !backend_set_is_same_string(was->cluster_domain, is->cluster_domain))
		return false;
	for (size_t i = 0; i < is->server_count; i++)
		if (!lb_addr_equal(&was->server[i], &is->server[i]))
			return false;
	return true;
}

static int backend_set_look_up(struct item *p)
{
	struct lb_backend_set_env *env = p->set->env;
	const struct lb_backend_config *config = &p->entry->config;
	int err = lb_name_add(env->names, config->host, config->port, &p->set->config->resolve, p,
			      &p->name);

	if (err)
		return err;
	p->pending = true;
	env->pending++;
	return 0;
}

static int backend_set_item_new(struct lb_backend_set *r, const struct lb_backend_config *config,
				struct lb_backend_set *old, struct item **ret)
{
	LB_AUTO(backend_set_item_free) struct item *p = calloc(1, sizeof(*p));
	int err = 0;

	if (!p)
		return -ENOMEM;
	p->set = r;
	p->config = config;
	p->numeric.weight = 1;
	lb_timer_init(&p->look, backend_set_on_look);
	p->twin = backend_set_find_twin(old, config);
	p->entry = p->twin ? p->twin->entry : lb_dropped_find(r->rule->pool, config);
	p->resumes = p->entry && !p->twin;
	if (!p->entry)
		p->entry = lb_pool_find_removed(r->rule->pool, config);
	p->returns = p->entry && !p->twin;
	if (!p->entry)
		err = lb_pool_new_entry(r->rule->pool, config, &p->entry);
	if (err)
		return err;
	if (lb_server_addr_parse(config->addr, &p->numeric.addr) &&
	    /* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): a twin is one of <old> */
	    !(p->twin && backend_set_is_answer_good(&old->config->resolve, &r->config->resolve)))
		err = backend_set_look_up(p);
	if (!err)
		*ret = LB_TAKE_PTR(p);
	return err;
}

static bool backend_set_is_numeric(const struct lb_backend_set *r)
{
	for (uint32_t i = 0; i < r->count; i++)
		/* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): only made items count */
		if (!r->items[i]->numeric.addr.sa.sa_family ||
		    backend_set_names_interface(r->items[i]))
			return false;
	return true;
}

int lb_backend_set_new(struct lb_backend_set **ret, struct lb_backend_set_env *env,
		       const struct lb_rule *rule, const struct lb_rule_config *config,
		       struct lb_backend_set *old)
{
	LB_AUTO(lb_backend_set_free) struct lb_backend_set *r = calloc(1, sizeof(*r));
	uint32_t count = (uint32_t)config->backends_count;
	int err = 0;

	if (!r)
		return -ENOMEM;
	r->env = env;
	r->rule = rule;
	r->config = config;
	lb_timer_init(&r->retry, backend_set_on_retry);
	if (old)
		old->next = 0;
	r->items = calloc(count + 1, sizeof(struct item *));
	if (!r->items)
		return -ENOMEM;
	for (uint32_t i = 0; i < count && !err; i++) {
		err = backend_set_item_new(r, &config->backends[i], old, &r->items[i]);
		r->count += !err;
	}
	r->is_numeric = backend_set_is_numeric(r);
	if (!err)
		*ret = LB_TAKE_PTR(r);
	return err;
}

void lb_backend_set_free(struct lb_backend_set **pr)
{
	struct lb_backend_set *r = *pr;

	if (!r)
		return;
	*pr = NULL;
	lb_timer_stop(r->env->loop, &r->retry);
	for (uint32_t i = 0; i < r->count; i++)
		backend_set_item_free(&r->items[i]);
	free(r->items);
	free(r);
}
