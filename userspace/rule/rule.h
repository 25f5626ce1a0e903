/* SPDX-License-Identifier: MIT */
/* A rule in service, as flows on every path see it. service/rule.c builds and changes it. */
#ifndef LB_RULE_RULE_H
#define LB_RULE_RULE_H

#include "backend/pool.h"
#include "base/hash.h"
#include "base/words.h"
#include "config/config.h"

struct lb_acl;
struct lb_admit;
struct lb_backend_tls;
struct lb_ban_list;
struct lb_check_contexts;
struct lb_bandwidth_limit;
struct lb_client_connection_limit;
struct lb_nat;
struct lb_rate_limit;
struct lb_router;
struct lb_rule_limit;
struct lb_select;
struct lb_sticky;
struct lb_tls;
struct lb_tls_secrets;

/*
 * A rule in service, shared by all workers. A reload may replace <config> at any time by another
 * one, even with another name: readers keep no pointer into it beyond the current event-loop
 * iteration. Each use of <config> loads it again, so keep it in a variable where keys must agree.
 *
 * Workers that search the array of rules read the members before <id> in unused elements too.
 */
struct lb_rule {
	/*
	 * Called for every flow that shows backend <b> failing. <client> is the lb_client_hash() of
	 * the client that may have caused the failure; 0: no client can have caused it; or
	 * LB_FAILURE_UNCONFIRMED. Any worker calls it; it must not block. Atomic; NULL: failures
	 * are not reported.
	 */
	void (*failed)(const struct lb_rule *rule, struct lb_backend *b, uint64_t client);
	_Atomic(const struct lb_rule_config *) config; /* NULL: the element is unused */
	_Atomic bool hidden; /* it is about to be freed: see lb_rule_is_visible() */
	uint64_t id;         /* never used again; not 0 */
	uint32_t index;
	/* Atomic: lb_router_terms() for new backends, also of its routes. See session/terms.h. */
	uint32_t terms;
	/*
	 * The rule that this route belongs to, which outlives the route; NULL: this is a
	 * rule itself. A route has a backend pool and health checks of its own. Its flows are
	 * counted, limited and admitted as flows of the rule <of>.
	 */
	const struct lb_rule *of;
	/* Its name in the daemon before this one; borrowed, never changed. NULL: it had none. */
	const char *former_name;
	struct lb_pool *pool;
	struct lb_select *select;
	struct lb_rule_limit *limit; /* counts its connections; an SNI route has that of its rule */
	struct lb_sticky *sticky;    /* borrowed; a reload may replace it: see sticky.h */
	/*
	 * A reload may add these two, and then they stay. Workers load them atomically. Without a
	 * limit in <config> they limit nothing.
	 */
	struct lb_client_connection_limit *client_connection_limit; /* NULL: none */
	struct lb_bandwidth_limit *bandwidth_limit;                 /* NULL: none */
	/*
	 * A reload may replace the next seven pointers: <acl> to <backend_tls>. Workers load each
	 * of them atomically, once in an event-loop iteration.
	 */
	struct lb_acl *acl;               /* NULL: all clients are allowed */
	struct lb_rate_limit *rate_limit; /* NULL: none */
	struct lb_nat *nat_rates;         /* has the tokens of <rate_limit>; NULL: the daemon has */
	struct lb_admit *admit;           /* drops refused clients in the kernel; NULL: off */
	struct lb_router *router;         /* has a client's route and TLS; NULL in a route */
	/* A route has these two only for blocks of its own. Sessions get them from the router. */
	struct lb_tls *tls;                  /* with clients; NULL: no TLS */
	struct lb_backend_tls *backend_tls;  /* with backends; NULL: no TLS */
	struct lb_check_contexts *check_tls; /* for the health checks' thread; NULL: no TLS */
	struct lb_ban_list *bans; /* those of all rules; borrowed, they outlive the rule */
	/* Secrets for TLS tickets that all nodes can decrypt; borrowed, they outlive the rule. */
	struct lb_tls_secrets *secrets;
	/* Called like <failed>, for a flow that shows that the ejected backend <b> works. */
	void (*recovered)(struct lb_backend *b);
	_Atomic bool
		same_host; /* its flows' bytes may skip TCP: see kernel/same_host/same_host.h */
	/*
	 * Atomic: what keeps all new connections of the rule off the path `nat`: its settings, the
	 * daemon's rights or this host. LB_WHY_NONE: the kernel decides for each connection.
	 */
	enum lb_why nat_why;
	/*
	 * Atomic: what has lately kept most of its connections off that path all the same
	 * (service/path_watch.h). For UDP: out of the kernel. LB_WHY_NONE: nothing has.
	 */
	enum lb_why nat_why_lately;
};

/* Returns the rule that the SNI route <rule> belongs to, or <rule> itself when it is no route. */
static inline const struct lb_rule *lb_rule_whole(const struct lb_rule *rule)
{
	return rule->of ? rule->of : rule;
}

/* Whether <rule> has the id <id>, or is an SNI route of the rule that has it. */
static inline bool lb_rule_is(const struct lb_rule *rule, uint64_t id)
{
	return rule->id == id || (rule->of && rule->of->id == id);
}

/*
 * Whether `connects_only` leaves out a failure of <kind>. UDP has no handshake, so a question
 * without an answer is its connect that times out. nginx counts that too.
 */
static inline bool lb_rule_overlooks(const struct lb_rule_config *config, enum lb_failure_kind kind)
{
	return config->passive_health.enabled && config->passive_health.connects_only &&
	       kind != LB_FAILURE_CONNECT && !lb_config_is_udp(config);
}

/*
 * Reports that a flow of <rule> has shown its backend <b> failing. The flow holds a reference to
 * <b>. For <client> see lb_rule.failed.
 */
static inline void lb_rule_failed(const struct lb_rule *rule, struct lb_backend *b,
				  enum lb_failure_kind kind, uint64_t client)
{
	void (*failed)(const struct lb_rule *r, struct lb_backend *backend, uint64_t who) =
		__atomic_load_n(&rule->failed, __ATOMIC_RELAXED);

	if (!failed || lb_rule_overlooks(rule->config, kind))
		return;
	__atomic_store_n(&b->last_failure, kind, __ATOMIC_RELAXED);
	failed(rule, b, client);
}

/* Reports that a flow of <rule>, which holds <b>, has shown that this ejected backend works. */
static inline void lb_rule_recovered(const struct lb_rule *rule, struct lb_backend *b)
{
	void (*recovered)(struct lb_backend * backend) =
		__atomic_load_n(&rule->recovered, __ATOMIC_RELAXED);

	if (recovered)
		recovered(b);
}

/*
 * Whether a worker may use an element that none of its flows holds, until its iteration ends. The
 * main thread hides a rule and waits for all workers before it frees the rule.
 */
static inline bool lb_rule_is_visible(const struct lb_rule *rule)
{
	return !rule->hidden && rule->config;
}

/*
 * Selects flows by the id of their rule or SNI route, and by the id of their backend. An id of 0
 * selects the flows of all.
 */
struct lb_flows {
	uint64_t rule;
	uint64_t backend;
	const struct lb_acl *denied_by;  /* only clients that this list denies; NULL: all clients */
	struct lb_ban_list *banned_by;   /* only clients that it bans in their rule; NULL: all */
	const struct lb_prefix *clients; /* only clients within this prefix; NULL: all clients */
	bool connecting;                 /* also flows that are still connecting to <backend> */
};
#define LB_FLOWS_ALL                  ((struct lb_flows){0})
#define LB_FLOWS_OF_RULE(rule_id)     ((struct lb_flows){.rule = (rule_id)})
#define LB_FLOWS_OF_BACKEND(its_id)   ((struct lb_flows){.backend = (its_id)})
#define LB_FLOWS_DENIED(rule_id, acl) ((struct lb_flows){.rule = (rule_id), .denied_by = (acl)})

#endif
