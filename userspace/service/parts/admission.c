/* SPDX-License-Identifier: MIT */
/*
 * See admission.h. Decides for which rules the kernel's programs check clients. A rule must never
 * serve without its limits when it is to share them with other nodes.
 */
#include "service/parts/admission.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "backend/balance/select.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/addresses.h"
#include "rule/limits/acl.h"
#include "rule/limits/client_connection_limit.h"
#include "rule/limits/rate_limit.h"
#include "rule/limits/rule_limit.h"
#include "service/acl_share.h"
#include "service/addresses.h"
#include "service/admission_log.h"
#include "service/bans.h"
#include "service/difference.h"
#include "service/parts/part.h"

#define DEADLINE_MS 5000u
#define RENEW_MS    1000u

/*
 * Admission has a thread of its own, because the hook may wait seconds for a driver. The main
 * thread pauses it to change more than <admit>'s tables.
 */
struct lb_admission_service {
	struct lb_service *s;
	struct lb_admit *admit;
	struct lb_own_listeners rules;     /* where the rules listen */
	struct lb_own_listeners listeners; /* those that are in the kernel's tables */
	struct lb_admission_log log;
	struct lb_thread thread;
	struct lb_host_watch watch;
	struct lb_timer renew;
	int logged; /* -errno of the last update of <listeners>, which is in the log; 0: none */
	bool stale; /* <listeners> are out of date, and the next renewal updates them */
};

/* --- a rule's lists and rates ----------------------------------------------------------------- */

int lb_admission_build(struct lb_rule *rule, const struct lb_rule_config *c)
{
	int err = lb_acl_share_get(&rule->acl, c);

	if (!err && c->rate_limit.enabled)
		err = lb_rate_limit_new(&rule->rate_limit, &c->rate_limit);
	return err;
}

static bool admission_is_shared(const struct lb_rule_config *config)
{
	return config->rate_limit.enabled && config->rate_limit.cluster;
}

static int admission_check_shared(const struct lb_rule_config *config,
				  const struct lb_limits *limits)
{
	if (limits || (!admission_is_shared(config) && !config->connection_limits.cluster))
		return 0;
	lb_err("rule %s: %s.cluster: this node has been in no cluster since its start",
	       config->name, admission_is_shared(config) ? "rate_limit" : "connection_limits");
	return -EINVAL;
}

static void admission_share(struct lb_rate_limit *l, const struct lb_rule_config *config,
			    struct lb_limits *limits)
{
	lb_rate_limit_share(l, admission_is_shared(config) ? limits : NULL, config->name,
			    lb_clock_ns());
}

void lb_admission_share_connections(struct lb_rule *rule, const struct lb_rule_config *config,
				    struct lb_limits *limits)
{
	struct lb_limits *l = limits && config->connection_limits.cluster ? limits : NULL;
	const char *name = l ? config->name : NULL;

	if (rule->client_connection_limit)
		lb_client_connection_limit_share(rule->client_connection_limit, l, name);
	if (rule->limit && !rule->of)
		lb_rule_limit_share(rule->limit, l, name);
	if (rule->select)
		lb_select_share(rule->select, l, name);
}

int lb_admission_share(struct lb_rule *rule, const struct lb_rule_config *config,
		       struct lb_limits *limits)
{
	int err = admission_check_shared(config, limits);

	if (!err && rule->rate_limit)
		admission_share(rule->rate_limit, config, limits);
	if (!err)
		lb_admission_share_connections(rule, config, limits);
	return err;
}

void lb_admission_unbuild(struct lb_rule *rule)
{
	lb_acl_share_put(&rule->acl);
	lb_rate_limit_free(&rule->rate_limit);
}

int lb_admission_prepare(struct lb_admission_change *c, const struct lb_rule *rule,
			 const struct lb_rule_config *config)
{
	int err = admission_check_shared(config, c->limits);

	c->keeps_acl = lb_acl_share_is_same(rule->config, config);
	if (!err && !c->keeps_acl)
		err = lb_acl_share_get(&c->acl, config);
	if (!err && config->rate_limit.enabled && !rule->rate_limit)
		err = lb_rate_limit_new(&c->rate_limit, &config->rate_limit);
	if (!err && c->rate_limit)
		admission_share(c->rate_limit, config, c->limits);
	return err;
}

/* Brings the new rates into force, and leaves in <c> what is to be freed. */
static void admission_commit_rate(struct lb_rule *rule, const struct lb_rule_config *config,
				  struct lb_admission_change *c)
{
	struct lb_rate_limit *old = rule->rate_limit;

	/*
	 * The old limit gets the new rate, so that clients keep their tokens: one without tokens
	 * stays without.
	 */
	if (config->rate_limit.enabled && old) {
		admission_share(old, config, c->limits);
		lb_rate_limit_set(old, &config->rate_limit, lb_clock_ns());
		return;
	}
	__atomic_store_n(&rule->rate_limit, c->rate_limit, __ATOMIC_RELEASE);
	c->rate_limit = old;
}

void lb_admission_change_fini(struct lb_admission_change *c)
{
	lb_acl_share_put(&c->acl);
	lb_rate_limit_free(&c->rate_limit);
}

/* --- the kernel's tables ---------------------------------------------------------------------- */

/*
 * Whether the kernel may check the clients of a rule. Behind a proxy it may not: the packets have
 * the address of the proxy, not of the client. It checks SYNs only, so not those of UDP either.
 */
static bool admission_may_use_kernel(const struct lb_rule_config *c)
{
	return !c->accept_proxy_protocol_count && !lb_config_is_udp(c) &&
	       (c->rate_limit.enabled || (lb_acl_share_has_lists(c) && !c->acl_reset));
}

/* Whether the kernel gets the access lists. It can only drop the clients that they deny. */
static bool admission_gives_lists(const struct lb_rule_config *c)
{
	return admission_may_use_kernel(c) && !c->acl_reset;
}

/*
 * Gives the access lists of <rule> to the kernel. If the kernel does not take them, only the daemon
 * checks clients.
 */
static void admission_bring_in_acl(struct lb_admission_service *a, const struct lb_rule *rule,
				   const struct lb_rule_config *config)
{
	const struct lb_acl_v4_node *v4 = NULL;
	const struct lb_acl_v6_node *v6 = NULL;
	uint32_t v4_count = 0, v6_count = 0;
	int err;

	if (rule->acl && admission_gives_lists(config)) {
		v4 = lb_acl_v4_nodes(rule->acl, &v4_count);
		v6 = lb_acl_v6_nodes(rule->acl, &v6_count);
	}
	err = lb_admit_set_acl(a->admit, rule->index, v4, v4_count, v6, v6_count);
	if (err)
		lb_warn("rule %s: its access lists are not enforced in the kernel: %s",
			config->name, strerror(-err));
}

static void admission_bring_in(struct lb_admission_service *a, struct lb_rule *rule,
			       const struct lb_rule_config *config)
{
	static const enum lb_admit_refuse refusals[] = {
		[LB_REFUSE_AUTO] = LB_ADMIT_REFUSE_AUTO,
		[LB_REFUSE_RESET] = LB_ADMIT_REFUSE_RESET,
		[LB_REFUSE_DROP] = LB_ADMIT_REFUSE_DROP,
	};
	/*
	 * The kernel's tables hold LB_ADMIT_RULES_MAX rules. Clients of rules with a higher index
	 * are checked after accept.
	 */
	bool may = admission_may_use_kernel(config) && rule->index < LB_ADMIT_RULES_MAX;

	lb_admit_set_rate_limit(a->admit, rule->index, may && rule->rate_limit,
				config->rate_limit.ipv6_prefix,
				refusals[config->rate_limit.refuse]);
	__atomic_store_n(&rule->admit, may ? a->admit : NULL, __ATOMIC_RELEASE);
}

void lb_admission_add(struct lb_admission_service *a, struct lb_rule *rule,
		      const struct lb_rule_config *config)
{
	if (!a)
		return;
	/* Do this for rules without limits too: the index may have been another rule's. */
	lb_admit_reset_clients(a->admit, rule->index);
	admission_bring_in_acl(a, rule, config);
	admission_bring_in(a, rule, config);
}

/* --- changes ---------------------------------------------------------------------------------- */

static bool admission_is_same(const struct lb_acl *a, const struct lb_acl *b)
{
	return a && b ? lb_acl_equal(a, b) : a == b;
}

void lb_admission_commit(struct lb_admission_service *a, struct lb_rule *rule,
			 const struct lb_rule_config *config, struct lb_admission_change *c)
{
	bool was_in_kernel = rule->admit;
	struct lb_acl *old = rule->acl;

	admission_commit_rate(rule, config, c);
	if (a && !lb_difference_is_same(rule->config, config, "rate_limit"))
		lb_admit_reset_clients(a->admit, rule->index);
	c->acl_changed = !c->keeps_acl && !admission_is_same(old, c->acl);
	if (!c->keeps_acl) {
		__atomic_store_n(&rule->acl, c->acl, __ATOMIC_RELEASE);
		c->acl = old;
	}
	if (!a)
		return;
	if (c->acl_changed || was_in_kernel != admission_may_use_kernel(config) ||
	    rule->config->acl_reset != config->acl_reset)
		admission_bring_in_acl(a, rule, config);
	admission_bring_in(a, rule, config);
}

/* --- listeners -------------------------------------------------------------------------------- */

/*
 * Collects the addresses of the rules whose clients the kernel checks, and reserves those of the
 * other TCP rules.
 */
static void admission_find_rules(const struct lb_service *s, struct lb_own_listeners *ret)
{
	for (size_t i = 0; i < s->rules_count; i++) {
		const struct lb_rule *rule = &s->rules[i];

		if (!rule->config || lb_config_is_udp(rule->config) || lb_service_is_gone(s, i))
			continue;
		for (size_t j = 0; j < rule->config->addresses_count; j++) {
			if (rule->admit)
				lb_own_listeners_add(ret, &rule->config->addresses[j], rule->index);
			else
				lb_own_listeners_reserve(ret, &rule->config->addresses[j]);
		}
	}
}

static int admission_listen(void *arg, const struct lb_addr *addr, uint32_t rule)
{
	struct lb_admission_service *a = arg;

	return lb_admit_listen(a->admit, addr, rule);
}

static void admission_unlisten(void *arg, const struct lb_addr *addr)
{
	struct lb_admission_service *a = arg;

	lb_admit_unlisten(a->admit, addr);
}

static void admission_follow_addresses(struct lb_admission_service *a)
{
	const struct lb_own_listeners_ops ops = {admission_listen, admission_unlisten, a};
	int err = lb_own_listeners_follow(&a->listeners, &a->rules, &ops);

	/* A table that is full now will still be full in a second. */
	a->stale = err && err != -E2BIG && err != -ERANGE;
	if (err && err != a->logged)
		lb_warn("admission: the kernel does not check clients at all addresses of this "
			"host%s: %s",
			err == -E2BIG || err == -ERANGE ? "" : " yet", strerror(-err));
	a->logged = err;
}

/* --- the thread ------------------------------------------------------------------------------- */

static void admission_on_changes(struct lb_host_watch *w)
{
	struct lb_admission_service *a = lb_container_of(w, struct lb_admission_service, watch);

	if (lb_admit_follow(a->admit))
		admission_follow_addresses(a);
}

static void admission_on_renew(struct lb_timer *t)
{
	struct lb_admission_service *a = lb_container_of(t, struct lb_admission_service, renew);
	uint64_t now = lb_clock_ns();

	lb_admit_set_deadline(a->admit, now + DEADLINE_MS * 1000000ull);
	lb_admit_forget(a->admit, now);
	lb_admit_check(a->admit);
	lb_admission_log_tick(&a->log, a->s, a->admit, now);
	if (a->rules.out_of_memory && !pthread_mutex_trylock(&a->s->lock)) {
		lb_own_listeners_free(&a->rules);
		admission_find_rules(a->s, &a->rules);
		lb_service_let_go(a->s);
	}
	if (a->stale)
		admission_follow_addresses(a);
	lb_timer_start(a->watch.loop, t, RENEW_MS);
}

/* Brings the rules' addresses into the kernel. Takes over the addresses that are <coming>. */
static void admission_update(struct lb_admission_service *a, struct lb_own_listeners coming)
{
	admission_find_rules(a->s, &coming);
	lb_thread_pause(&a->thread);
	lb_own_listeners_free(&a->rules);
	a->rules = coming;
	admission_follow_addresses(a);
	lb_thread_resume(&a->thread);
}

void lb_admission_expect(struct lb_admission_service *a, const struct lb_addresses *was,
			 const struct lb_addresses *is)
{
	struct lb_own_listeners coming = {};

	for (size_t i = 0; a && i < is->count; i++)
		if (lb_addresses_conflict(was, is->all[i].addr) &&
		    !lb_addresses_find(was, is->all[i].addr))
			lb_own_listeners_reserve(&coming, is->all[i].addr);
	if (coming.count)
		admission_update(a, coming);
}

/* --- the part --------------------------------------------------------------------------------- */

/* Whether the kernel is to check the clients of any rule. Removed rules may have no config. */
static bool admission_is_wanted(const struct lb_service *s)
{
	bool wanted = false;

	for (size_t i = 0; i < s->rules_count; i++)
		wanted = wanted ||
			 (s->rules[i].config && admission_may_use_kernel(s->rules[i].config));
	return wanted && s->config->admission != LB_ADMISSION_OFF;
}

/*
 * Loads and attaches the kernel's programs. If the kernel does not help, this logs the reason, and
 * returns 0 with a->admit NULL.
 */
static int admission_open_kernel(struct lb_admission_service *a, struct lb_service *s, bool beside)
{
	static const enum lb_admit_mode modes[] = {
		[LB_ADMISSION_AUTO] = LB_ADMIT_MODE_AUTO,
		[LB_ADMISSION_NATIVE] = LB_ADMIT_MODE_NATIVE,
		[LB_ADMISSION_GENERIC] = LB_ADMIT_MODE_GENERIC,
		[LB_ADMISSION_TC] = LB_ADMIT_MODE_TC,
	};
	const struct lb_admit_opts opts = {
		.instance = s->name,
		.mode = modes[s->config->admission],
		.beside = beside,
		.hook = s->xdp_hook,
		.watch = &a->watch,
		.forwards_at_xdp = s->config->graft.hook == LB_GRAFT_HOOK_XDP,
	};
	const struct lb_config *config = s->config;
	struct lb_admit_report report;
	int err;

	err = lb_admit_open(&a->admit, &opts, &report);
	if (!err) {
		err = lb_admit_attach(a->admit, config->interfaces, config->interfaces_count);
		if (err) {
			report.why = LB_WHY_LOAD;
			snprintf(report.detail, sizeof(report.detail), "it cannot be attached: %s",
				 strerror(-err));
			lb_admit_close(&a->admit);
		}
	}
	if (err)
		lb_warn("admission in the kernel is not in service (%s): %s; clients are refused "
			"after they are accepted",
			lb_why_word(report.why), report.detail);
	return err == -ENOMEM ? err : 0;
}

static void admission_free(struct lb_admission_service **pa)
{
	LB_AUTO_FREE struct lb_admission_service *a = LB_TAKE_PTR(*pa);

	if (!a)
		return;
	lb_admit_close(&a->admit);
	lb_loop_free(a->watch.loop);
	lb_own_listeners_free(&a->listeners);
	lb_own_listeners_free(&a->rules);
}

static int admission_part_open(struct lb_service *s, struct lb_opening *o)
{
	LB_AUTO(admission_free) struct lb_admission_service *a = NULL;
	int err;

	if (!admission_is_wanted(s))
		return 0;
	a = calloc(1, sizeof(*a));
	err = a ? lb_loop_new(&a->watch.loop) : -ENOMEM;
	if (!err)
		err = admission_open_kernel(a, s, o->takeover);
	if (!err && a->admit)
		err = lb_bans_copy_to(s, LB_BANS_OF_ADMISSION, lb_admit_object(a->admit));
	if (err)
		lb_err("admission: %s", strerror(-err));
	if (err || !a->admit)
		return err;
	a->s = s;
	a->watch.follow = admission_on_changes;
	for (size_t i = 0; i < s->rules_count; i++)
		if (s->rules[i].config)
			lb_admission_add(a, &s->rules[i], s->rules[i].config);
	admission_update(a, (struct lb_own_listeners){});
	lb_timer_init(&a->renew, admission_on_renew);
	lb_timer_start(a->watch.loop, &a->renew, 0);
	s->admission = LB_TAKE_PTR(a);
	return 0;
}

static int admission_part_start(struct lb_service *s)
{
	struct lb_admission_service *a = s->admission;
	int err = a ? lb_thread_start(&a->thread, a->watch.loop, "admission") : 0;

	if (err)
		lb_err("admission: cannot start its thread: %s", strerror(-err));
	return err;
}

static void admission_part_reloaded(struct lb_service *s)
{
	if (s->admission)
		admission_update(s->admission, (struct lb_own_listeners){});
	else if (!admission_part_open(s, &(struct lb_opening){}))
		(void)admission_part_start(s);
}

static void admission_part_reclaim(struct lb_service *s)
{
	if (!s->admission)
		return;
	lb_thread_pause(&s->admission->thread);
	lb_admit_reclaim(s->admission->admit);
	lb_thread_resume(&s->admission->thread);
}

static void admission_part_halt(struct lb_service *s)
{
	if (s->admission)
		lb_thread_stop(&s->admission->thread);
}

static void admission_part_hand_over(struct lb_service *s)
{
	admission_part_halt(s);
	lb_admit_hand_over(lb_service_admit(s));
}

static void admission_part_close(struct lb_service *s)
{
	for (size_t i = 0; s->admission && i < s->rules_count; i++)
		s->rules[i].admit = NULL;
	admission_free(&s->admission);
}

const struct lb_part lb_part_admission = {
	.open = admission_part_open,
	.start = admission_part_start,
	.reloaded = admission_part_reloaded,
	.reclaim = admission_part_reclaim,
	.hand_over = admission_part_hand_over,
	.halt = admission_part_halt,
	.close = admission_part_close,
};

struct lb_admit *lb_service_admit(const struct lb_service *s)
{
	return s->admission ? s->admission->admit : NULL;
}
