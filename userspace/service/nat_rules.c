/* SPDX-License-Identifier: MIT */
/*
 * See nat_rules.h. The main thread changes the rules, and the thread that follows health and names
 * changes their backends (nat_on_backends). <lock> makes them take turns with each other and with
 * the thread that renews the sources. It is taken after the locks of balance/select.
 *
 * A rule's configuration may change while another thread is here, so struct nat_rule has copies of
 * what that thread needs.
 */
#include "service/nat_rules.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "backend/source.h"
#include "balance/maglev.h"
#include "balance/method.h"
#include "balance/round_robin.h"
#include "balance/select.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/own_address.h"
#include "kernel/nat/nat.h"
#include "limits/acl.h"
#include "limits/nat_rate.h"
#include "service/internal.h"
#include "session/nat_flows.h"
#include "worker.h"

/* Picks of a rule: more would cost more memory than they are worth. */
#define PICKS_MAX (1u << 24)

/* A rule on the path. */
struct nat_rule {
	struct lb_select_observer observer;
	struct lb_nat_rules *n;
	struct lb_rule *rule; /* NULL: the place is free */
	enum lb_why why;      /* what keeps this rule's SYNs with its listeners all the same */
	struct lb_addr listen;
	uint8_t method; /* enum lb_nat_method */
	/* The entries of lb_nat_backends that the rule has, and a reference to their backends. */
	struct nat_held {
		struct lb_backend *backend;
		uint32_t index;
		bool wanted;
	} * held;
	size_t held_count;
};

struct lb_nat_rules {
	struct lb_service *s;
	pthread_mutex_t lock;
	enum lb_why why;                       /* what keeps all SYNs with the listeners */
	size_t count;                          /* places of <all> that were ever looked at */
	struct nat_rule all[LB_NAT_RULES_MAX]; /* by lb_rule.index */
};

/* --- which rules ------------------------------------------------------------------------------ */

bool lb_nat_is_named(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (config->rules[i].acceleration == LB_ACCELERATION_NAT)
			return true;
	return false;
}

bool lb_nat_is_wanted(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (lb_nat_rule_why(&config->rules[i]) == LB_WHY_NONE)
			return true;
	return lb_nat_is_named(config);
}

enum lb_why lb_nat_rule_why(const struct lb_rule_config *c)
{
	if (c->acceleration != LB_ACCELERATION_NAT && c->acceleration != LB_ACCELERATION_AUTO)
		return LB_WHY_CONFIGURED;
	if (c->tls.enabled || c->backend_tls.enabled)
		return LB_WHY_TLS;
	if (c->bandwidth_limit.enabled)
		return LB_WHY_LIMITED;
	if (c->same_host_bypass != LB_SAME_HOST_BYPASS_OFF)
		return LB_WHY_SAME_HOST;
	if (c->sni_count)
		return LB_WHY_SNI;
	if (c->proxy_protocol != LB_PROXY_PROTOCOL_OFF || c->accept_proxy_protocol_count)
		return LB_WHY_PROXY_PROTOCOL;
	if (c->client_connection_limit)
		return LB_WHY_CLIENT_LIMIT;
	if ((c->rate_limit.enabled && c->rate_limit.cluster) || c->connection_limits.cluster)
		return LB_WHY_CLUSTER;
	return LB_WHY_NONE;
}

static void nat_set_why(struct lb_rule *rule, enum lb_why why)
{
	__atomic_store_n(&rule->nat_why, why, __ATOMIC_RELAXED);
}

void lb_nat_rules_explain(struct lb_service *s, enum lb_why why)
{
	for (size_t i = 0; i < s->rules_count; i++) {
		struct lb_rule *rule = &s->rules[i];
		enum lb_why own = rule->config ? lb_nat_rule_why(lb_rule_whole(rule)->config) : why;

		nat_set_why(rule, own ? own : why);
	}
}

struct lb_graft_config lb_nat_split_ports(const struct lb_graft_config *graft,
					  uint16_t *nat_port_min)
{
	struct lb_graft_config daemon = *graft;
	uint32_t quarter = ((uint32_t)graft->port_max - graft->port_min + 1) / 4;

	daemon.port_max = (uint16_t)(graft->port_min + quarter);
	*nat_port_min = (uint16_t)(daemon.port_max + 1);
	return daemon;
}

/* --- backends --------------------------------------------------------------------------------- */

static void nat_put_address(const struct lb_addr *a, __be32 ret[4])
{
	memset(ret, 0, 4 * sizeof(*ret));
	if (a->sa.sa_family == AF_INET6)
		memcpy(ret, &a->in6.sin6_addr, 4 * sizeof(*ret));
	else
		ret[0] = a->in4.sin_addr.s_addr;
}

/*
 * Finds out how packets from <own> to the backend leave. A way that is missing is closed, with the
 * reason in *obstacle.
 */
static struct lb_nat_source nat_source_of(const struct lb_nat_rules *n, const struct lb_backend *b,
					  const struct lb_addr *own, uint32_t *obstacle)
{
	struct lb_graft_tuple tuple = {.ipv6 = b->addr.sa.sa_family == AF_INET6,
				       .sport = htons(lb_addr_port(&b->addr)),
				       .dport = htons(lb_nat_config(n->s->nat)->port_min)};
	struct lb_nat_source source = {.closed = 1};
	struct lb_addr picked = *own;
	struct lb_graft_route route;
	int err;

	*obstacle = LB_NAT_COUNT_UP_ROUTE;
	if (own->sa.sa_family == AF_UNSPEC && !lb_own_address_for(&b->addr, &picked))
		return source;
	nat_put_address(&b->addr, tuple.saddr);
	nat_put_address(&picked, tuple.daddr);
	memcpy(source.addr, tuple.daddr, sizeof(source.addr));
	err = lb_graft_table_route(n->s->graft_table, &tuple, &route);
	if (err == -EPERM)
		*obstacle = LB_NAT_COUNT_UP_IPSEC;
	if (err)
		return source;
	*obstacle = 0;
	source.ifindex = route.ifindex;
	source.hop = route.hop;
	source.mtu = route.mtu;
	source.closed = 0;
	return source;
}

/*
 * Writes the sources of a backend that has changed. The program skips a source while it is being
 * changed.
 */
static void nat_set_source(struct lb_nat_source *to, const struct lb_nat_source *from)
{
	if (!memcmp(to, from, sizeof(*to)))
		return;
	__atomic_store_n(&to->closed, 1, __ATOMIC_SEQ_CST);
	memcpy(to->addr, from->addr, sizeof(to->addr));
	to->ifindex = from->ifindex;
	to->hop = from->hop;
	to->mtu = from->mtu;
	__atomic_store_n(&to->closed, from->closed, __ATOMIC_SEQ_CST);
}

static int nat_compare_sources(const void *one, const void *other)
{
	const struct lb_source *const *a = one, *const *b = other;

	return (*a > *b) - (*a < *b);
}

static void nat_fill_sources(const struct lb_nat_rules *n, const struct lb_backend *b,
			     uint32_t index)
{
	struct lb_sources *sources = __atomic_load_n(&b->sources, __ATOMIC_ACQUIRE);
	struct lb_nat_backend *entry = lb_nat_backend(n->s->nat, index);
	struct lb_nat_lease *lease = lb_nat_lease(n->s->nat, index);
	uint32_t count, obstacle = LB_NAT_COUNT_UP_ROUTE;
	struct lb_source *own[LB_SOURCES_MAX];
	bool local = false;

	/* An address may have come or gone a moment ago, and the next look is seconds away. */
	lb_sources_look_again(sources);
	count = lb_sources_list(sources, own);
	/* The list begins with another one each time. Claims need the same order. */
	qsort((void *)own, count, sizeof(struct lb_source *), nat_compare_sources);
	count = MIN(count, LB_NAT_SOURCES_MAX);
	for (uint32_t i = 0; i < count; i++) {
		uint32_t its;
		const struct lb_nat_source source = nat_source_of(n, b, &own[i]->own, &its);

		nat_set_source(&entry->source[i], &source);
		obstacle = obstacle ? its : 0;
		local |= !its && !source.ifindex;
	}
	__atomic_store_n(&lease->obstacle, obstacle, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->local, local, __ATOMIC_SEQ_CST);
	__atomic_store_n(&entry->source_count, count, __ATOMIC_SEQ_CST);
}

/* --- picks ------------------------------------------------------------------------------------ */

static const uint8_t nat_methods[LB_BALANCE_MAX_] = {
	[LB_BALANCE_WEIGHTED_ROUND_ROBIN] = LB_NAT_BY_TURN,
	[LB_BALANCE_LEAST_CONNECTIONS] = LB_NAT_BY_LOAD,
	[LB_BALANCE_RANDOM_TWO] = LB_NAT_BY_TWO,
	[LB_BALANCE_SOURCE_HASH] = LB_NAT_BY_CLIENT,
};

/* Each backend in service once, as an index of the set. */
static int nat_list_backends(const struct lb_balance_set *set, const uint32_t *weights,
			     uint32_t **ret, uint32_t *count)
{
	uint32_t *picks = calloc(set->count + 1, sizeof(*picks)), n = 0;

	if (!picks)
		return -ENOMEM;
	for (uint32_t i = 0; i < set->count; i++)
		if (weights[i])
			picks[n++] = i;
	*ret = picks;
	*count = n;
	return n > LB_NAT_LOAD_MAX ? -E2BIG : 0;
}

/* The picks as the methods of balance/ make them, as indexes of the set. */
static int nat_build_picks(const struct lb_balance_set *set, const uint32_t *weights,
			   bool by_source, uint32_t **ret, uint32_t *count)
{
	LB_AUTO(lb_select_round_robin_free) struct lb_round_robin *turns = NULL;
	LB_AUTO(lb_select_maglev_free) struct lb_maglev *hashes = NULL;
	LB_AUTO_FREE uint64_t *places = calloc(set->count + 1, sizeof(*places));
	uint32_t slots, *picks;
	int err;

	if (!places)
		return -ENOMEM;
	for (uint32_t i = 0; i < set->count; i++)
		places[i] = set->backends[i]->place;
	err = by_source ? lb_select_maglev_new(&hashes, places, weights, set->count)
			: lb_select_round_robin_new(&turns, weights, set->count);
	if (err)
		return err;
	slots = by_source ? lb_select_maglev_slots(hashes) : lb_select_round_robin_cycle(turns);
	if (slots > PICKS_MAX)
		return -E2BIG;
	picks = calloc(slots + 1, sizeof(*picks));
	if (!picks)
		return -ENOMEM;
	for (uint32_t i = 0; i < slots; i++)
		picks[i] = by_source ? lb_select_maglev_pick(hashes, i)
				     : lb_select_round_robin_pick(turns, i);
	/* Without a backend in service, every pick is LB_SELECT_NONE. */
	*count = slots && picks[0] != LB_SELECT_NONE ? slots : 0;
	*ret = picks;
	return 0;
}

/* Returns the entry of <b> in the kernel's table, which is made if there is none; NULL: no room. */
static struct nat_held *nat_hold(struct nat_rule *r, struct lb_backend *b)
{
	struct nat_held *grown;
	uint32_t index;

	for (size_t i = 0; i < r->held_count; i++)
		if (r->held[i].backend == b)
			return &r->held[i];
	grown = realloc(r->held, (r->held_count + 1) * sizeof(*r->held));
	if (!grown)
		return NULL;
	r->held = grown;
	if (lb_nat_flows_add_backend(r->n->s->nat_flows, r->rule, b, &index))
		return NULL;
	r->held[r->held_count] = (struct nat_held){.backend = lb_pool_hold(b), .index = index};
	return &r->held[r->held_count++];
}

/* Lets go of the backends that are no longer <wanted>. */
static void nat_let_go(struct nat_rule *r)
{
	size_t kept = 0;

	for (size_t i = 0; i < r->held_count; i++) {
		if (r->held[i].wanted) {
			r->held[kept++] = r->held[i];
			continue;
		}
		lb_nat_flows_remove_backend(r->n->s->nat_flows, r->held[i].index);
		lb_pool_put(&r->held[i].backend);
	}
	r->held_count = kept;
}

static int nat_set_backends(struct nat_rule *r, const struct lb_balance_set *set,
			    const uint32_t *weights)
{
	LB_AUTO_FREE uint32_t *indexes = calloc(set->count + 1, sizeof(*indexes));
	LB_AUTO_FREE uint32_t *picks = NULL;
	struct lb_nat *nat = r->n->s->nat;
	uint32_t count = 0, backups = 0;
	int err = indexes ? 0 : -ENOMEM;

	for (size_t i = 0; i < r->held_count; i++)
		r->held[i].wanted = false;
	for (uint32_t i = 0; i < set->count && !err; i++) {
		struct nat_held *h = nat_hold(r, set->backends[i]);

		if (!h) {
			err = -ENOSPC;
			break;
		}
		h->wanted = true;
		backups += set->backends[i]->backup;
		indexes[i] = h->index;
		lb_nat_backend(nat, h->index)->weight = weights[i] ? weights[i] : 1;
		nat_fill_sources(r->n, set->backends[i], h->index);
	}
	if (!err && r->method == LB_NAT_BY_LOAD)
		err = nat_list_backends(set, weights, &picks, &count);
	else if (!err)
		err = nat_build_picks(set, weights, r->method == LB_NAT_BY_CLIENT, &picks, &count);
	for (uint32_t i = 0; i < count && !err; i++)
		picks[i] = indexes[picks[i]];
	if (!err && r->method == LB_NAT_BY_TWO)
		lb_nat_group_picks(nat, picks, count);
	__atomic_store_n(&lb_nat_rule(nat, r->rule->index)->method, r->method, __ATOMIC_RELAXED);
	lb_nat_rule(nat, r->rule->index)->backups = backups;
	return err ? err : lb_nat_set_picks(nat, r->rule->index, picks, count);
}

/* The caller holds the lock. */
static void nat_tell_why(const struct nat_rule *r)
{
	nat_set_why(r->rule, r->why ? r->why : r->n->why);
}

static void nat_on_backends(struct lb_select_observer *o, const struct lb_balance_set *set,
			    const uint32_t *weights)
{
	struct nat_rule *r = lb_container_of(o, struct nat_rule, observer);
	int err;

	pthread_mutex_lock(&r->n->lock);
	err = nat_set_backends(r, set, weights);
	/* Without picks, the rule's connections go to its listener. */
	if (err)
		(void)lb_nat_set_picks(r->n->s->nat, r->rule->index, NULL, 0);
	r->why = err ? LB_WHY_BACKENDS : LB_WHY_NONE;
	nat_tell_why(r);
	nat_let_go(r);
	pthread_mutex_unlock(&r->n->lock);
}

/* --- rules ------------------------------------------------------------------------------------ */

static int nat_set_lists(struct lb_nat_rules *n, const struct lb_rule *rule)
{
	const struct lb_acl_v4_node *v4 = NULL;
	const struct lb_acl_v6_node *v6 = NULL;
	uint32_t v4_count = 0, v6_count = 0;

	if (rule->acl) {
		v4 = lb_acl_v4_nodes(rule->acl, &v4_count);
		v6 = lb_acl_v6_nodes(rule->acl, &v6_count);
	}
	return lb_nat_set_lists(n->s->nat, rule->index, v4, v4_count, v6, v6_count);
}

/* From now on the kernel has the tokens of the rule's clients. */
static void nat_enter_rate(struct lb_nat_rules *n, struct lb_rule *rule)
{
	if (!rule->rate_limit)
		return;
	lb_nat_rate_enter(n->s->nat, rule->index, rule->rate_limit,
			  rule->config->rate_limit.ipv6_prefix, lb_clock_ns());
	__atomic_store_n(&rule->nat_rates, n->s->nat, __ATOMIC_RELEASE);
}

/* The daemon has the tokens again. */
static void nat_leave_rate(struct lb_rule *rule)
{
	struct lb_nat *nat = rule->nat_rates;

	if (!nat)
		return;
	__atomic_store_n(&rule->nat_rates, NULL, __ATOMIC_RELEASE);
	if (rule->rate_limit)
		lb_nat_rate_copy(nat, rule->index, rule->rate_limit, lb_clock_ns());
	lb_nat_rate_leave(nat, rule->index);
}

static void nat_add_rule(struct lb_nat_rules *n, struct lb_rule *rule)
{
	struct nat_rule *r = &n->all[rule->index];
	struct lb_nat_rule *entry = lb_nat_rule(n->s->nat, rule->index);
	const struct lb_rule_config *c = rule->config;
	int err = nat_set_lists(n, rule);

	if (err) {
		lb_warn("rule %s: the kernel does not take its access lists for nat: %s", c->name,
			strerror(-err));
		nat_set_why(rule, LB_WHY_LOAD);
		return;
	}
	entry->name_hash = lb_hash_name(c->name);
	nat_enter_rate(n, rule);
	entry->tries = (uint8_t)MIN(c->retries + 1, UINT8_MAX);
	entry->silent_ms = (uint32_t)c->timeouts.connect_ms;
	pthread_mutex_lock(&n->lock);
	*r = (struct nat_rule){.observer.changed = nat_on_backends,
			       .n = n,
			       .rule = rule,
			       .listen = c->listen,
			       .method = nat_methods[c->balance]};
	pthread_mutex_unlock(&n->lock);
	lb_select_share_queue(rule->select, &entry->queued);
	lb_select_observe(rule->select, &r->observer);
}

static void nat_remove_rule(struct lb_nat_rules *n, struct nat_rule *r)
{
	if (!r->rule)
		return;
	lb_select_observe(r->rule->select, NULL);
	lb_select_share_queue(r->rule->select, NULL);
	pthread_mutex_lock(&n->lock);
	(void)lb_nat_set_picks(n->s->nat, r->rule->index, NULL, 0);
	for (size_t i = 0; i < r->held_count; i++)
		r->held[i].wanted = false;
	nat_let_go(r);
	free(r->held);
	*r = (struct nat_rule){};
	pthread_mutex_unlock(&n->lock);
}

static void nat_remove_rules(struct lb_nat_rules *n)
{
	for (size_t i = 0; i < n->count; i++)
		nat_remove_rule(n, &n->all[i]);
}

static bool nat_belongs_here(const struct lb_nat_rules *n, size_t i)
{
	const struct lb_rule *rule = &n->s->rules[i];

	/* Without ports of its own, the path is only there to end the flows that it has. */
	return lb_nat_config(n->s->nat)->port_min && rule->config && !rule->of &&
	       !lb_service_is_gone(n->s, i) && lb_nat_rule_why(rule->config) == LB_WHY_NONE;
}

/* Other listeners have no witness, so that their connections pay nothing for it. */
static void nat_witness_listener(void *arg, const struct lb_rule *rule, int fd)
{
	struct lb_nat_rules *n = arg;
	bool on = rule->index < n->count && n->all[rule->index].rule;
	int err = lb_nat_witness(n->s->nat, fd, on);

	if (err && on)
		lb_warn("rule %s: a listener does not take the socket filter of nat, so the daemon "
			"accepts its connections: %s",
			rule->config->name, strerror(-err));
}

static void nat_witness_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_visit_rules(w, nat_witness_listener, arg);
}

/* Only the main thread changes rules, so it may read them without a lock. */
void lb_nat_rules_follow(struct lb_nat_rules *n)
{
	size_t count = n->s->rules_count < LB_NAT_RULES_MAX ? n->s->rules_count : LB_NAT_RULES_MAX;

	/* The configuration of a rule that stays may have changed too. */
	nat_remove_rules(n);
	pthread_mutex_lock(&n->lock);
	n->count = count;
	pthread_mutex_unlock(&n->lock);
	lb_nat_rules_explain(n->s, lb_nat_config(n->s->nat)->port_min ? LB_WHY_CHANGING
								      : LB_WHY_NOT_OPENED);
	for (size_t i = 0; i < count; i++)
		if (nat_belongs_here(n, i))
			nat_add_rule(n, &n->s->rules[i]);
	for (size_t i = 0; i < count; i++)
		if (!n->all[i].rule || !n->s->rules[i].rate_limit)
			nat_leave_rate(&n->s->rules[i]);
	lb_workers_do(n->s->workers, n->s->workers_count, nat_witness_worker, n);
}

void lb_nat_rules_leave(struct lb_nat_rules *n)
{
	nat_remove_rules(n);
	for (size_t i = 0; i < n->count; i++)
		nat_leave_rate(&n->s->rules[i]);
}

/* --- for the thread that follows this host ---------------------------------------------------- */

void lb_nat_rules_renew_sources(struct lb_nat_rules *n)
{
	pthread_mutex_lock(&n->lock);
	for (size_t i = 0; i < n->count; i++) {
		struct nat_rule *r = &n->all[i];

		for (size_t h = 0; h < r->held_count; h++)
			nat_fill_sources(n, r->held[h].backend, r->held[h].index);
	}
	pthread_mutex_unlock(&n->lock);
}

void lb_nat_rules_set_why(struct lb_nat_rules *n, enum lb_why why)
{
	pthread_mutex_lock(&n->lock);
	n->why = why;
	for (size_t i = 0; i < n->count; i++)
		if (n->all[i].rule)
			nat_tell_why(&n->all[i]);
	pthread_mutex_unlock(&n->lock);
}

void lb_nat_rules_list(struct lb_nat_rules *n, struct lb_own_listeners *ret)
{
	pthread_mutex_lock(&n->lock);
	for (size_t i = 0; i < n->count; i++)
		if (n->all[i].rule)
			lb_own_listeners_add(ret, &n->all[i].listen, (uint32_t)i);
	pthread_mutex_unlock(&n->lock);
}

/* --- create and free -------------------------------------------------------------------------- */

int lb_nat_rules_new(struct lb_nat_rules **ret, struct lb_service *s)
{
	struct lb_nat_rules *n = calloc(1, sizeof(*n));

	if (!n)
		return -ENOMEM;
	n->s = s;
	pthread_mutex_init(&n->lock, NULL);
	*ret = n;
	return 0;
}

void lb_nat_rules_free(struct lb_nat_rules **n)
{
	if (!*n)
		return;
	lb_nat_rules_leave(*n);
	pthread_mutex_destroy(&(*n)->lock);
	free(*n);
	*n = NULL;
}
