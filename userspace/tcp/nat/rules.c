/* SPDX-License-Identifier: MIT */
/*
 * See rules.h. The main thread changes the rules, and the thread that follows health and names
 * changes their backends (nat_on_backends). <lock> makes them take turns with each other and with
 * the thread that renews the sources. It is taken after the locks of balance/select. The path is
 * open meanwhile, so only what has changed is written.
 *
 * A rule's configuration may change while another thread is here, so struct nat_rule has copies of
 * what that thread needs.
 */
#include "tcp/nat/rules.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "backend/balance/method.h"
#include "backend/balance/select.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/hash.h"
#include "base/log.h"
#include "host/host.h"
#include "host/networks.h"
#include "host/route.h"
#include "kernel/nat/nat.h"
#include "kernel/nat/routes.h"
#include "rule/limits/acl.h"
#include "rule/paths.h"
#include "rule/rule.h"
#include "tcp/nat/backends.h"
#include "tcp/nat/leases.h"
#include "tcp/nat/limits.h"
#include "tcp/nat/nat.h"
#include "tcp/nat/quotas.h"
#include "tcp/nat/rates.h"
#include "tcp/nat/sticky.h"

_Static_assert(LB_PROXY_PROTOCOL_V1 == 1 && LB_PROXY_PROTOCOL_V2 == 2, "lb_nat_rule.header");

/* A backend's entry in the kernel's table. */
struct nat_held {
	struct lb_backend *backend; /* with a reference; NULL: the backend has no entry */
	uint32_t index;
	struct lb_sources *sources; /* what the entry's sources were made from */
	uint8_t obstacle;           /* of these sources, see lb_nat_lease */
};

/* A rule on the path. */
struct nat_rule {
	struct lb_select_observer observer;
	struct lb_nat_rules *n;
	struct lb_rule *rule;    /* NULL: the slot is free */
	enum lb_nat_limit limit; /* keeps its SYNs with the listeners; LB_NAT_LIMIT_MAX_: none */
	struct lb_addr *addresses;
	size_t addresses_count;
	struct nat_held *held; /* in the order of the rule's backends */
	uint32_t held_count;
	struct lb_nat_sticky sticky;
	uint32_t reserves; /* backends that are backups, or ejected */
	bool queues;       /* the rule has a queue */
	bool redispatch;   /* its clients get another backend at once after a failure */
	bool repeats;      /* they may try the same backend again */
	bool has_max;      /* it has `max_connections`, so the program visits all its backends */
	bool probes_mtu;   /* it has `backends_probe_mtu` */
};

/* A position among the backends of all rules. */
struct nat_position {
	uint32_t rule, held;
};

struct lb_nat_rules {
	struct lb_nat_env *env;
	pthread_mutex_t lock;
	enum lb_why why;                     /* what keeps all SYNs with the listeners */
	bool host_probes_mtu;                /* net.ipv4.tcp_mtu_probing is set */
	size_t count;                        /* slots of <all> that were ever in use */
	struct nat_position renew;           /* whose sources are renewed next */
	uint32_t limited[LB_NAT_LIMIT_MAX_]; /* number of rules by nat_rule.limit */
	struct lb_nat_rate_target leaving[LB_NAT_RULES_MAX]; /* for nat_leave_rates() */
	uint64_t lists[LB_NAT_RULES_MAX];      /* lb_acl_serial() of those in the kernel */
	struct nat_rule all[LB_NAT_RULES_MAX]; /* by lb_rule.index */
};

/* --- which rules ------------------------------------------------------------------------------ */

bool lb_nat_is_named(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (config->rules[i].acceleration == LB_ACCELERATION_NAT &&
		    !lb_config_is_udp(&config->rules[i]))
			return true;
	return false;
}

bool lb_nat_is_wanted(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (lb_rule_suits_tcp_nat(&config->rules[i]))
			return true;
	return lb_nat_is_named(config);
}

static void nat_set_why(struct lb_rule *rule, enum lb_why why)
{
	__atomic_store_n(&rule->nat_why, why, __ATOMIC_RELAXED);
}

static void nat_explain_rule(struct lb_rule *rule, enum lb_why why)
{
	enum lb_why own = rule->config ? lb_rule_why_not(rule->config, LB_CARRIER_NAT) : why;

	nat_set_why(rule, own ? own : why);
}

void lb_nat_rules_explain(struct lb_nat_env *env, enum lb_why why)
{
	for (size_t i = 0; i < *env->rules_count; i++)
		nat_explain_rule(&env->rules[i], why);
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
 * Finds out how packets from <own> to the backend leave; NULL: from the addresses of clients. A
 * source without a route is closed, with the reason in *obstacle.
 */
static struct lb_nat_source nat_source_of(const struct lb_nat_rules *n, const struct lb_backend *b,
					  const struct lb_addr *own, uint32_t *obstacle)
{
	struct lb_tuple tuple = {.ipv6 = b->addr.sa.sa_family == AF_INET6,
				 .sport = htons(lb_addr_port(&b->addr)),
				 .dport = htons(lb_nat_config(n->env->nat)->port_min),
				 .transparent = !own};
	struct lb_host *host = lb_graft_table_host(n->env->table);
	struct lb_nat_source source = {.closed = 1};
	struct lb_addr picked = own ? *own : (struct lb_addr){.sa.sa_family = AF_UNSPEC};
	struct lb_route route;
	int err;

	*obstacle = LB_NAT_COUNT_UP_ROUTE;
	if (picked.sa.sa_family == AF_UNSPEC && !lb_host_own_address_for(host, &b->addr, &picked))
		return source;
	nat_put_address(&b->addr, tuple.saddr);
	/* Programs of earlier versions know no transparent backend, so it has an address too. */
	nat_put_address(&picked, source.addr);
	if (own)
		memcpy(tuple.daddr, source.addr, sizeof(tuple.daddr));
	err = lb_graft_table_route(n->env->table, &tuple, &route);
	if (err == -EPERM)
		*obstacle = LB_NAT_COUNT_UP_IPSEC;
	if (err)
		return source;
	if (!route.ifindex && lb_loopback_needs_output(&host->loopback, lb_addr_port(&b->addr))) {
		*obstacle = LB_NAT_COUNT_UP_CONNTRACK;
		return source;
	}
	*obstacle = lb_nat_route_to_backend(n->env->nat, &route, tuple.ipv6, &source);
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

/* How packets to a backend leave this host. */
struct nat_sources {
	struct lb_nat_source all[LB_NAT_SOURCES_MAX];
	uint32_t count;
	uint32_t obstacle; /* for this member and the next two, see lb_nat_lease */
	bool local, transparent;
	uint32_t host_bits; /* see lb_nat_backend */
};

static uint32_t nat_host_bits_of(const struct lb_backend *b)
{
	struct lb_scope network;

	if (!lb_host_network_of(&b->addr, &network))
		return 0;
	return (network.family == AF_INET6 ? 128u : 32u) - network.bits;
}

/* Asks the kernel for the routes. Needs no lock. */
static void nat_find_sources(const struct lb_nat_rules *n, const struct nat_held *h,
			     struct nat_sources *ret)
{
	struct lb_source *own[LB_SOURCES_MAX];
	uint32_t count;

	/* An address may have come or gone a moment ago, and the next check is seconds away. */
	lb_sources_look_again(h->sources);
	count = lb_sources_list(h->sources, own);
	/* The list begins with another one each time. Claims need the same order. */
	qsort((void *)own, count, sizeof(struct lb_source *), nat_compare_sources);
	*ret = (struct nat_sources){.count =
					    h->sources->client ? 1 : MIN(count, LB_NAT_SOURCES_MAX),
				    .obstacle = LB_NAT_COUNT_UP_ROUTE,
				    .transparent = h->sources->client};
	if (ret->transparent)
		ret->host_bits = nat_host_bits_of(h->backend);
	for (uint32_t i = 0; i < ret->count; i++) {
		uint32_t its;

		ret->all[i] =
			nat_source_of(n, h->backend, ret->transparent ? NULL : &own[i]->own, &its);
		ret->obstacle = ret->obstacle ? its : 0;
		ret->local |= !its && !ret->all[i].ifindex;
	}
}

/*
 * The program selects a backend on probation like any other, but leaves that client to the daemon.
 * The obstacle is there from the ejection on, so it is in place before the backend returns.
 */
static void nat_publish_obstacle(struct lb_nat *nat, const struct nat_held *h)
{
	uint8_t unproven = lb_backend_is_unproven(h->backend) ? LB_NAT_COUNT_UP_LEASE : 0;

	__atomic_store_n(&lb_nat_lease(nat, h->index)->obstacle, h->obstacle ?: unproven,
			 __ATOMIC_SEQ_CST);
}

static void nat_set_sources(struct lb_nat *nat, struct nat_held *h,
			    const struct nat_sources *sources)
{
	struct lb_nat_backend *entry = lb_nat_backend(nat, h->index);
	struct lb_nat_lease *lease = lb_nat_lease(nat, h->index);

	for (uint32_t i = 0; i < sources->count; i++)
		nat_set_source(&entry->source[i], &sources->all[i]);
	__atomic_store_n(&entry->host_bits, sources->host_bits, __ATOMIC_SEQ_CST);
	h->obstacle = (uint8_t)sources->obstacle;
	nat_publish_obstacle(nat, h);
	__atomic_store_n(&lease->local, sources->local, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->transparent, sources->transparent, __ATOMIC_SEQ_CST);
	__atomic_store_n(&entry->source_count, sources->count, __ATOMIC_SEQ_CST);
}

/* The lease and the claims of a backend hold only for the sources that they were made with. */
static void nat_end_lease(struct lb_nat_lease *lease)
{
	lb_nat_lease_end(lease);
	__atomic_store_n(&lease->claimed_ns, 0, __ATOMIC_SEQ_CST);
}

/* Writes the sources of a backend that is new, or that a reload has given other ones. */
static void nat_follow_sources(const struct lb_nat_rules *n, struct nat_held *h)
{
	struct lb_sources *now = __atomic_load_n(&h->backend->sources, __ATOMIC_ACQUIRE);
	struct lb_nat_lease *lease = lb_nat_lease(n->env->nat, h->index);
	struct nat_sources found;

	if (h->sources == now)
		return;
	h->sources = now;
	nat_find_sources(n, h, &found);
	nat_end_lease(lease);
	nat_set_sources(n->env->nat, h, &found);
	/* A worker may have earned the lease with the old sources meanwhile. */
	nat_end_lease(lease);
}

/* Whether <found> leads to the backend from other addresses, or by another way, than before. */
static bool nat_has_moved(struct lb_nat *nat, const struct nat_held *h,
			  const struct nat_sources *found)
{
	const struct lb_nat_backend *entry = lb_nat_backend(nat, h->index);

	for (uint32_t i = 0; i < found->count && i < entry->source_count; i++) {
		struct lb_nat_source was = entry->source[i];

		was.mtu = found->all[i].mtu;
		if (memcmp(&was, &found->all[i], sizeof(was)) != 0)
			return true;
	}
	return found->count != entry->source_count;
}

/* Tells the program whether the daemon can still help a client that has no try left. */
static void nat_publish_reserves(const struct nat_rule *r)
{
	lb_nat_rule(r->n->env->nat, r->rule->index)->backups =
		r->redispatch ? r->reserves + r->queues : r->repeats;
}

/* Gives the backends of <view> that have none an entry, in r->held. Returns 0 or -errno. */
static int nat_hold_backends(struct nat_rule *r, const struct lb_select_view *view)
{
	struct lb_nat *nat = r->n->env->nat;
	uint32_t reserves = 0;

	for (uint32_t i = 0; i < r->held_count; i++) {
		struct lb_backend *b = view->set->backends[i];
		struct nat_held *h = &r->held[i];

		if (!h->backend) {
			int err = lb_nat_backends_add(r->n->env->backends, r->rule, b, &h->index);

			if (err)
				return err;
			h->backend = lb_pool_hold(b);
		}
		reserves += b->backup || lb_backend_is_only_ejected(b);
		lb_nat_backend(nat, h->index)->weight = MAX(view->weights[i], 1);
		nat_follow_sources(r->n, h);
		nat_publish_obstacle(nat, h);
	}
	r->reserves = reserves;
	nat_publish_reserves(r);
	return 0;
}

/* Gives up the <count> entries of <held>, which the program must not pick any more. */
static void nat_let_go(const struct lb_nat_rules *n, struct nat_held *held, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		if (!held[i].backend)
			continue;
		lb_nat_backends_remove(n->env->backends, held[i].index);
		lb_pool_put(&held[i].backend);
	}
	free(held);
}

/* Moves the entries of backends that are still in <set> from r->held to their indexes in <to>. */
static void nat_move_held(struct nat_rule *r, const struct lb_balance_set *set, struct nat_held *to)
{
	for (uint32_t i = 0; i < r->held_count; i++) {
		const struct lb_backend *b = r->held[i].backend;

		if (!b || !lb_balance_set_has(set, b))
			continue;
		to[b->index] = r->held[i];
		r->held[i].backend = NULL;
	}
}

/* --- picks ------------------------------------------------------------------------------------ */

/*
 * Gives the program the daemon's own table, so that both select alike. Returns 0 or -errno; -E2BIG:
 * LB_NAT_LOAD_MAX.
 */
static int nat_set_picks(const struct nat_rule *r, const struct lb_select_view *view)
{
	LB_AUTO_FREE uint32_t *picks =
		calloc(MAX(view->picks_count, r->held_count) + 1, sizeof(*picks));
	uint8_t method = (uint8_t)view->method->in_kernel.method;
	struct lb_nat *nat = r->n->env->nat;
	uint32_t count = view->picks_count;

	if (!picks)
		return -ENOMEM;
	/* The rule still has the method that it had before a reload, for lack of memory. */
	if (!view->method->in_kernel.runs)
		return -EOPNOTSUPP;
	for (uint32_t i = 0; i < count; i++)
		picks[i] = r->held[view->picks[i]].index;
	for (uint32_t i = 0; !view->picks && i < r->held_count; i++)
		if (view->weights[i])
			picks[count++] = r->held[i].index;
	if ((method == LB_NAT_BY_LOAD && count > LB_NAT_LOAD_MAX) ||
	    (r->has_max && r->held_count > LB_NAT_LOAD_MAX))
		return -E2BIG;
	if (method == LB_NAT_BY_TWO)
		lb_nat_group_picks(nat, picks, count);
	__atomic_store_n(&lb_nat_rule(nat, r->rule->index)->method, method, __ATOMIC_RELAXED);
	return lb_nat_set_picks(nat, r->rule->index, picks, count);
}

/* The caller of the next five functions holds the lock. */

/* Whether the rule's clients need the daemon's sockets to find the MTU of their path. */
static bool nat_needs_probing(const struct nat_rule *r)
{
	return r->n->host_probes_mtu && !r->probes_mtu;
}

/* The obstacle that all backends of the rule have for clients of a family, as a counter; or 0. */
static uint8_t nat_common_obstacle(const struct nat_rule *r, bool ipv6)
{
	bool listens = false;
	uint32_t common = 0;

	if (nat_needs_probing(r))
		return LB_NAT_COUNT_UP_SETTINGS;
	for (size_t i = 0; i < r->addresses_count; i++)
		listens |= (r->addresses[i].sa.sa_family == AF_INET6) == ipv6;
	for (uint32_t i = 0; listens && i < r->held_count; i++) {
		const struct lb_backend *b = r->held[i].backend;
		uint32_t why = b ? lb_nat_lease_obstacle(r->n->env->nat, b, ipv6) : 0;

		if (!why || (common && why != common))
			return 0;
		common = why;
	}
	return (uint8_t)common;
}

static void nat_publish_barred(const struct nat_rule *r)
{
	uint8_t *barred = lb_nat_rule(r->n->env->nat, r->rule->index)->barred;

	for (unsigned int ipv6 = 0; ipv6 < 2; ipv6++) {
		uint8_t why = nat_common_obstacle(r, ipv6);

		if (why == __atomic_load_n(&barred[ipv6], __ATOMIC_SEQ_CST))
			continue;
		__atomic_store_n(&barred[ipv6], why, __ATOMIC_SEQ_CST);
		/* A worker may have earned a lease meanwhile, and found no bar to lift. */
		if (why == LB_NAT_COUNT_UP_LEASE && !nat_common_obstacle(r, ipv6))
			__atomic_store_n(&barred[ipv6], 0, __ATOMIC_SEQ_CST);
	}
}

static void nat_publish_why(const struct nat_rule *r)
{
	enum lb_why why = !r->n->why && nat_needs_probing(r) ? LB_WHY_TCP_SETTINGS : r->n->why;

	nat_set_why(r->rule, r->limit == LB_NAT_LIMIT_MAX_ ? why : LB_WHY_BACKENDS);
}

static void nat_set_limit(struct nat_rule *r, enum lb_nat_limit limit)
{
	struct lb_nat_rules *n = r->n;

	if (limit != LB_NAT_LIMIT_MAX_)
		lb_nat_limit_note(n->env, limit, ++n->limited[limit]);
	if (r->limit != LB_NAT_LIMIT_MAX_)
		lb_nat_limit_note(n->env, r->limit, --n->limited[r->limit]);
	r->limit = limit;
}

static enum lb_nat_limit nat_limit_of(int err)
{
	if (!err)
		return LB_NAT_LIMIT_MAX_;
	if (err == -ENOSPC)
		return LB_NAT_LIMIT_BACKENDS;
	return err == -E2BIG ? LB_NAT_LIMIT_LEAST : LB_NAT_LIMIT_TABLES;
}

static void nat_on_backends(struct lb_select_observer *o, const struct lb_select_view *view)
{
	struct nat_rule *r = lb_container_of(o, struct nat_rule, observer);
	struct nat_held *held = calloc(view->set->count + 1, sizeof(*held)), *old;
	uint32_t old_count;
	int err;

	pthread_mutex_lock(&r->n->lock);
	if (held)
		nat_move_held(r, view->set, held);
	old = r->held;
	old_count = r->held_count;
	r->held = held;
	r->held_count = held ? view->set->count : 0;
	err = held ? nat_hold_backends(r, view) : -ENOMEM;
	if (!err)
		err = nat_set_picks(r, view);
	/* Without picks, the rule's connections go to its listener. */
	if (err)
		(void)lb_nat_set_picks(r->n->env->nat, r->rule->index, NULL, 0);
	nat_set_limit(r, nat_limit_of(err));
	nat_publish_why(r);
	nat_publish_barred(r);
	nat_let_go(r->n, old, old_count);
	pthread_mutex_unlock(&r->n->lock);
}

/* --- rules ------------------------------------------------------------------------------------ */

static int nat_set_lists(struct lb_nat_rules *n, const struct lb_rule *rule)
{
	const struct lb_acl_v4_node *v4 = NULL;
	const struct lb_acl_v6_node *v6 = NULL;
	uint32_t v4_count = 0, v6_count = 0;
	int err;

	if (n->all[rule->index].rule && n->lists[rule->index] == lb_acl_serial(rule->acl))
		return 0;
	if (rule->acl) {
		v4 = lb_acl_v4_nodes(rule->acl, &v4_count);
		v6 = lb_acl_v6_nodes(rule->acl, &v6_count);
	}
	err = lb_nat_set_lists(n->env->nat, rule->index, v4, v4_count, v6, v6_count);
	if (!err)
		n->lists[rule->index] = lb_acl_serial(rule->acl);
	return err;
}

/* From now on the kernel has the tokens of the rule's clients. */
static void nat_enter_rate(struct lb_nat_rules *n, struct lb_rule *rule)
{
	if (!rule->rate_limit)
		return;
	lb_nat_rate_enter(n->env->nat, rule->index, rule->rate_limit,
			  rule->config->rate_limit.ipv6_prefix, lb_clock_ns());
	__atomic_store_n(&rule->nat_rates, n->env->nat, __ATOMIC_RELEASE);
}

/*
 * The kernel files the tokens of clients under the rule's name. After a rename they go back to the
 * daemon, so that nat_enter_rate() files them anew.
 */
static void nat_name_rule(struct lb_nat_rules *n, const struct lb_rule *rule)
{
	struct lb_nat_rule *entry = lb_nat_rule(n->env->nat, rule->index);
	struct lb_nat_rate_target own = {.rule = rule->index, .limit = rule->rate_limit};
	uint32_t hash = lb_hash_name(rule->config->name);

	if (entry->name_hash != hash && rule->nat_rates && rule->rate_limit)
		lb_nat_rate_copy(n->env->nat, &own, 1, lb_clock_ns());
	entry->name_hash = hash;
}

/* The daemon has the tokens again of all rules that have left the path, or lost their limit. */
static void nat_leave_rates(struct lb_nat_rules *n)
{
	size_t count = 0;

	for (size_t i = 0; i < n->count; i++) {
		struct lb_rule *rule = &n->env->rules[i];

		if (!rule->nat_rates || (n->all[i].rule && rule->rate_limit))
			continue;
		__atomic_store_n(&rule->nat_rates, NULL, __ATOMIC_RELEASE);
		if (rule->rate_limit)
			n->leaving[count++] = (struct lb_nat_rate_target){
				.rule = rule->index, .limit = rule->rate_limit};
		else
			lb_nat_rate_release(n->env->nat, rule->index);
	}
	lb_nat_rate_copy(n->env->nat, n->leaving, count, lb_clock_ns());
	for (size_t i = 0; i < count; i++)
		lb_nat_rate_release(n->env->nat, n->leaving[i].rule);
}

/* Returns 0 or -ENOMEM. */
static int nat_copy_addresses(struct nat_rule *r, const struct lb_rule_config *c)
{
	struct lb_addr *copy = realloc(r->addresses, c->addresses_count * sizeof(*copy));

	if (!copy)
		return -ENOMEM;
	r->addresses = memcpy(copy, c->addresses, c->addresses_count * sizeof(*copy));
	r->addresses_count = c->addresses_count;
	return 0;
}

/* Puts <rule> on the path, or follows its new configuration. Returns 0 or -errno. */
static int nat_follow_rule(struct lb_nat_rules *n, struct lb_rule *rule)
{
	struct nat_rule *r = &n->all[rule->index];
	struct lb_nat_rule *entry = lb_nat_rule(n->env->nat, rule->index);
	const struct lb_rule_config *c = rule->config;
	bool is_new = !r->rule, had_max = r->has_max, is_limited;
	int err = nat_set_lists(n, rule);

	if (err)
		return err;
	nat_name_rule(n, rule);
	entry->header = (uint8_t)c->proxy_protocol;
	lb_nat_quotas_follow(n->env->nat, rule->index, c);
	nat_enter_rate(n, rule);
	entry->tries = lb_config_moves_at_once(c) ? (uint8_t)MIN(c->retries + 1, UINT8_MAX) : 1;
	entry->silent_ms = (uint32_t)c->timeouts.connect_ms;
	pthread_mutex_lock(&n->lock);
	if (is_new)
		*r = (struct nat_rule){.observer.changed = nat_on_backends,
				       .n = n,
				       .rule = rule,
				       .limit = LB_NAT_LIMIT_MAX_};
	/* A rule whose backends did not fit into the kernel's tables gets another try. */
	is_limited = r->limit != LB_NAT_LIMIT_MAX_;
	r->has_max = lb_config_has_rule_limit(c);
	r->probes_mtu = c->backends_probe_mtu;
	r->queues = c->queue.max;
	r->redispatch = lb_config_moves_at_once(c);
	r->repeats = c->retries && c->retries != LB_RETRIES_EACH;
	nat_publish_reserves(r);
	err = nat_copy_addresses(r, c);
	pthread_mutex_unlock(&n->lock);
	lb_nat_sticky_follow(&r->sticky, n->env->nat, rule);
	if (!err && is_new)
		lb_select_share_queue(rule->select, &entry->queued);
	if (!err && (is_new || is_limited || r->has_max != had_max))
		lb_select_observe(rule->select, &r->observer);
	return err;
}

static void nat_remove_rule(struct lb_nat_rules *n, struct nat_rule *r)
{
	if (!r->rule)
		return;
	lb_select_observe(r->rule->select, NULL);
	pthread_mutex_lock(&n->lock);
	(void)lb_nat_set_picks(n->env->nat, r->rule->index, NULL, 0);
	nat_set_limit(r, LB_NAT_LIMIT_MAX_);
	nat_let_go(n, r->held, r->held_count);
	free(r->addresses);
	lb_select_share_queue(r->rule->select, NULL);
	lb_nat_sticky_release(&r->sticky, n->env->nat, r->rule);
	*r = (struct nat_rule){};
	pthread_mutex_unlock(&n->lock);
}

static bool nat_belongs_here(const struct lb_nat_rules *n, size_t i)
{
	const struct lb_rule *rule = &n->env->rules[i];

	/* Without ports of its own, the path is only there to end the flows that it has. */
	return lb_nat_config(n->env->nat)->port_min && rule->config && !rule->of &&
	       !n->env->is_gone(n->env, i) && lb_rule_suits_tcp_nat(rule->config);
}

/* The filter of a listener. One that was handed in may have that of an earlier daemon. */
enum nat_filter { NAT_FILTER_UNKNOWN = 0, NAT_FILTER_NONE, NAT_FILTER_WITNESS };

/* Other listeners have no witness, so that their connections pay nothing for it. */
static void nat_witness_listener(void *arg, const struct lb_rule *rule, int fd, uint8_t *filter)
{
	struct lb_nat_rules *n = arg;
	bool on = rule->index < n->count && n->all[rule->index].rule;
	enum nat_filter wanted = on ? NAT_FILTER_WITNESS : NAT_FILTER_NONE;
	int err = *filter == wanted ? 0 : lb_nat_witness(n->env->nat, fd, on);

	*filter = err ? NAT_FILTER_UNKNOWN : wanted;
	if (err && on)
		lb_warn("rule %s: a listener does not take the socket filter of nat, so the daemon "
			"accepts its connections: %s",
			rule->config->name, strerror(-err));
}

void lb_nat_rules_expect(struct lb_nat_rules *n, const struct lb_rule *rule,
			 const struct lb_rule_config *config)
{
	struct nat_rule *r = rule->index < n->count ? &n->all[rule->index] : NULL;
	struct lb_rule *leaves = r ? r->rule : NULL;

	/* The backends of <config> must not get a connection with the old rule's PROXY header. */
	if (!leaves || (!lb_rule_why_not(config, LB_CARRIER_NAT) &&
			config->proxy_protocol == leaves->config->proxy_protocol))
		return;
	nat_remove_rule(n, r);
	nat_set_why(leaves, LB_WHY_CHANGING);
}

/* Follows the rule at index <i>, which the kernel's table has too. */
static void nat_follow_index(struct lb_nat_rules *n, size_t i, enum lb_why why_not)
{
	struct lb_rule *rule = &n->env->rules[i];
	bool belongs = nat_belongs_here(n, i);
	int err = belongs ? nat_follow_rule(n, rule) : 0;

	if (err)
		lb_warn("rule %s: nat cannot take its access lists or addresses: %s",
			rule->config->name, strerror(-err));
	if (err || !belongs) {
		nat_remove_rule(n, &n->all[i]);
		nat_explain_rule(rule, err ? LB_WHY_LOAD : why_not);
	}
}

/* Only the main thread changes rules, so it may read them without a lock. */
void lb_nat_rules_follow(struct lb_nat_rules *n)
{
	enum lb_why why_not =
		lb_nat_config(n->env->nat)->port_min ? LB_WHY_CHANGING : LB_WHY_NOT_OPENED;
	size_t count = MIN(*n->env->rules_count, LB_NAT_RULES_MAX);
	bool too_many = false;

	pthread_mutex_lock(&n->lock);
	n->count = count;
	pthread_mutex_unlock(&n->lock);
	for (size_t i = 0; i < count; i++)
		nat_follow_index(n, i, why_not);
	nat_leave_rates(n);
	for (size_t i = count; i < *n->env->rules_count; i++) {
		bool belongs = nat_belongs_here(n, i);

		nat_explain_rule(&n->env->rules[i], belongs ? LB_WHY_BACKENDS : why_not);
		too_many |= belongs;
	}
	lb_nat_limit_note(n->env, LB_NAT_LIMIT_RULES, too_many);
	n->env->visit_listeners(n->env, nat_witness_listener, n);
}

void lb_nat_rules_release(struct lb_nat_rules *n)
{
	for (size_t i = 0; i < n->count; i++)
		nat_remove_rule(n, &n->all[i]);
	nat_leave_rates(n);
}

/* --- for the thread that follows this host ---------------------------------------------------- */

/* Under the lock: moves <at> on to the next entry, and returns it. NULL: there is none. */
static struct nat_held *nat_held_from(const struct lb_nat_rules *n, struct nat_position *at)
{
	for (; at->rule < n->count; at->rule++, at->held = 0)
		for (; at->held < n->all[at->rule].held_count; at->held++)
			if (n->all[at->rule].held[at->held].backend)
				return &n->all[at->rule].held[at->held];
	return NULL;
}

/*
 * Renews the sources of the next backend from <at> on. False: there is none. The lock is free
 * while the kernel looks up routes, so that changes of health need not wait. Sets *moved if that
 * ends the lease.
 */
static bool nat_renew_next(struct lb_nat_rules *n, struct nat_position *at, bool *moved)
{
	struct nat_held *h;
	struct nat_sources found;
	struct nat_held copy;

	pthread_mutex_lock(&n->lock);
	h = nat_held_from(n, at);
	copy = h ? *h : (struct nat_held){};
	if (h)
		lb_pool_hold(copy.backend);
	pthread_mutex_unlock(&n->lock);
	if (!h)
		return false;
	nat_find_sources(n, &copy, &found);
	pthread_mutex_lock(&n->lock);
	h = nat_held_from(n, at);
	if (h && h->backend == copy.backend && h->sources == copy.sources) {
		const bool ends = nat_has_moved(n->env->nat, h, &found);

		if (ends)
			nat_end_lease(lb_nat_lease(n->env->nat, h->index));
		nat_set_sources(n->env->nat, h, &found);
		*moved |= ends;
		at->held++;
	} else {
		at->held = 0; /* the rule has other backends, or another order */
	}
	pthread_mutex_unlock(&n->lock);
	lb_pool_put(&copy.backend);
	return true;
}

bool lb_nat_rules_renew_sources(struct lb_nat_rules *n, uint32_t most)
{
	const bool all = most == LB_NAT_RENEW_ALL;
	/* Backends may change meanwhile, so even a whole round has a limit. */
	uint32_t left = all ? 2 * LB_NAT_BACKENDS_MAX : most;
	bool moved = false;

	if (all)
		n->renew = (struct nat_position){};
	while (left && nat_renew_next(n, &n->renew, &moved))
		left--;
	if (left)
		n->renew = (struct nat_position){};
	return moved;
}

void lb_nat_rules_set_why(struct lb_nat_rules *n, enum lb_why why)
{
	pthread_mutex_lock(&n->lock);
	n->why = why;
	for (size_t i = 0; i < n->count; i++)
		if (n->all[i].rule)
			nat_publish_why(&n->all[i]);
	pthread_mutex_unlock(&n->lock);
}

uint32_t lb_nat_rules_follow_probing(struct lb_nat_rules *n, bool host_probes_mtu)
{
	uint32_t barred = 0;

	pthread_mutex_lock(&n->lock);
	n->host_probes_mtu = host_probes_mtu;
	for (size_t i = 0; i < n->count; i++)
		barred += n->all[i].rule && nat_needs_probing(&n->all[i]);
	pthread_mutex_unlock(&n->lock);
	return barred;
}

void lb_nat_rules_check_obstacles(struct lb_nat_rules *n)
{
	pthread_mutex_lock(&n->lock);
	for (size_t i = 0; i < n->count; i++)
		if (n->all[i].rule)
			nat_publish_barred(&n->all[i]);
	pthread_mutex_unlock(&n->lock);
}

void lb_nat_rules_list(struct lb_nat_rules *n, struct lb_own_listeners *ret)
{
	pthread_mutex_lock(&n->lock);
	for (size_t i = 0; i < n->count; i++)
		for (size_t j = 0; j < n->all[i].addresses_count; j++)
			lb_own_listeners_add(ret, &n->all[i].addresses[j], (uint32_t)i);
	pthread_mutex_unlock(&n->lock);
}

/* --- create and free -------------------------------------------------------------------------- */

int lb_nat_rules_new(struct lb_nat_rules **ret, struct lb_nat_env *env)
{
	struct lb_nat_rules *n = calloc(1, sizeof(*n));

	if (!n)
		return -ENOMEM;
	n->env = env;
	pthread_mutex_init(&n->lock, NULL);
	lb_nat_quotas_move(env->shared, env->nat);
	*ret = n;
	return 0;
}

void lb_nat_rules_free(struct lb_nat_rules **n)
{
	if (!*n)
		return;
	lb_nat_rules_release(*n);
	lb_nat_quotas_move((*n)->env->shared, NULL);
	pthread_mutex_destroy(&(*n)->lock);
	free(*n);
	*n = NULL;
}
