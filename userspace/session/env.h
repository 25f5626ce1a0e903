/* SPDX-License-Identifier: MIT */
/* The rules in service, and the environment that a worker provides to its sessions. */
#ifndef LB_SESSION_ENV_H
#define LB_SESSION_ENV_H

#include "account/account.h"
#include "backend/pool.h"
#include "balance/queue.h"
#include "base/fd_budget.h"
#include "base/slab.h"
#include "config/config.h"
#include "forward/carrier.h"
#include "session/handshake_row.h"
#include "session/recheck.h"
#include "session/walk.h"

struct lb_backend_tls;
struct lb_bandwidth_limit;
struct lb_acl;
struct lb_admit;
struct lb_client_connection_limit;
struct lb_flow_table;
struct lb_flows_away;
struct lb_nat_flows;
struct lb_nat;
struct lb_rate_limit;
struct lb_sni;
struct lb_tls;
struct lb_tls_secrets;

/*
 * A rule in service, shared by all workers. A reload may replace <config> at any time by another
 * configuration with the same name: readers keep no pointer into it beyond the current event-loop
 * iteration.
 */
struct lb_rule {
	const struct lb_rule_config *config;
	uint64_t id; /* never used again; not 0 */
	uint32_t index;
	/*
	 * The rule that this route (`sni`) belongs to, which outlives the route; NULL: this is a
	 * rule itself. A route has a backend pool and health checks of its own. Its flows are
	 * counted, limited and admitted as flows of the rule <of>.
	 */
	const struct lb_rule *of;
	struct lb_pool *pool;
	struct lb_select *select;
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
	struct lb_sni *sni;               /* finds the rule's `sni` route; NULL: no routes */
	struct lb_tls *tls;               /* with clients; NULL: no TLS */
	struct lb_backend_tls *backend_tls; /* with backends; NULL: no TLS */
	struct lb_backend_tls *check_tls;   /* for the health checks' thread; NULL: no TLS */
	/* Secrets for TLS tickets that all nodes can decrypt; borrowed, they outlive the rule. */
	struct lb_tls_secrets *secrets;
	/*
	 * Called for every flow that shows backend <b> failing. <client> is the lb_client_hash() of
	 * the client that may have caused the failure; 0: no client can have caused it. Any worker
	 * calls it; it must not block. Atomic; NULL: failures are not reported.
	 */
	void (*failed)(const struct lb_rule *rule, struct lb_backend *b, uint64_t client);
	bool same_host; /* bytes of its flows may skip TCP: see kernel/same_host/same_host.h */
	/*
	 * Atomic: what keeps all new connections of the rule off the path `nat`: its settings, the
	 * daemon's rights or this host. LB_WHY_NONE: the kernel decides for each connection.
	 */
	enum lb_why nat_why;
	/*
	 * Atomic: what has lately kept most of its connections off that path all the same
	 * (service/path_watch.h). LB_WHY_NONE: nothing has.
	 */
	enum lb_why nat_why_lately;
};

/* Returns the rule that the route <rule> belongs to, or <rule> itself when it is no route. */
static inline const struct lb_rule *lb_rule_whole(const struct lb_rule *rule)
{
	return rule->of ? rule->of : rule;
}

/* Whether <rule> has the id <id>, or is a route of the rule that has it. */
static inline bool lb_rule_is(const struct lb_rule *rule, uint64_t id)
{
	return rule->id == id || (rule->of && rule->of->id == id);
}

/*
 * Adds <flows>, 1 or -1, to the active flows of <route>. Does nothing when <route> is a rule: the
 * active flows of rules are counted separately.
 */
static inline void lb_rule_count_route(const struct lb_rule *route, struct lb_counters *by_rule,
				       int64_t flows)
{
	if (route->of)
		lb_count(&by_rule[route->index].active, (uint64_t)flows);
}

/*
 * Reports that a flow of <rule> has shown its backend <b> failing. The flow holds a reference to
 * <b>. For <client> see lb_rule.failed.
 */
static inline void lb_rule_failed(const struct lb_rule *rule, struct lb_backend *b, uint64_t client)
{
	void (*failed)(const struct lb_rule *r, struct lb_backend *backend, uint64_t who) =
		__atomic_load_n(&rule->failed, __ATOMIC_RELAXED);

	if (failed)
		failed(rule, b, client);
}

/*
 * Selects flows by the id of their rule or route, and by the id of their backend. An id of 0
 * selects the flows of all.
 */
struct lb_flows {
	uint64_t rule;
	uint64_t backend;
	const struct lb_acl *denied_by; /* only clients that this list denies; NULL: all clients */
	bool connecting;                /* also flows that are still connecting to <backend> */
};
#define LB_FLOWS_ALL                  ((struct lb_flows){0})
#define LB_FLOWS_OF_RULE(rule_id)     ((struct lb_flows){.rule = (rule_id)})
#define LB_FLOWS_OF_BACKEND(its_id)   ((struct lb_flows){.backend = (its_id)})
#define LB_FLOWS_DENIED(rule_id, acl) ((struct lb_flows){.rule = (rule_id), .denied_by = (acl)})

/* Whether the kernel can encrypt what is sent over TLS (kTLS). */
enum lb_ktls { LB_KTLS_UNTRIED, LB_KTLS_MISSING, LB_KTLS_IN_SERVICE };

/* Counts and limits of flows that all workers share. */
struct lb_flow_limits {
	struct lb_fd_budget fds;    /* counts the sessions */
	uint64_t grafts;            /* atomic: grafted flows, which have no session */
	uint64_t grafts_of_nat;     /* atomic: those of <grafts> that began on the path `nat` */
	struct lb_flows_away *away; /* grafted flows that another daemon has; NULL: no grafts */
	struct lb_nat *nat;         /* the tables of the path `nat`; NULL: it is off */
	uint32_t paused;            /* atomic: listeners that have paused accepting */
	enum lb_ktls ktls;          /* atomic */
	/*
	 * The environments of all workers, set when the workers start. <envs_count> is 0 when
	 * workers do not ask each other before a limit refuses a client (recheck.h).
	 */
	struct lb_flow_env *const *envs;
	uint32_t envs_count;
};

/*
 * Limits the access-log lines for refused clients, so that a flood of refusals does not become a
 * flood of lines. See account.c.
 */
struct lb_refusal_lines {
	uint64_t full_ns;  /* when a whole burst of lines may be written again */
	uint64_t unlogged; /* refusals without a line since the last line */
};

/* The environment that a worker provides to its sessions. */
struct lb_flow_env {
	struct lb_carrier_env carrier;
	struct lb_flow_limits *limits;
	struct lb_counters *counters; /* by rule index */
	struct lb_ends ends;
	struct lb_slab slab;
	struct lb_slab shares; /* struct lb_bandwidth_share, for flows with a bandwidth limit */
	struct lb_handshake_row handshakes;
	struct lb_recheck recheck;
	struct lb_refusal_lines refusal_lines;
	struct lb_list sessions;          /* struct lb_session, oldest first */
	struct lb_list walks;             /* struct lb_walk: all walks over <sessions> */
	struct lb_walk stalled;           /* how far stalled.c has looked */
	struct lb_flow_table *flow_table; /* one worker has it; NULL in the others */
	struct lb_nat_flows *nat_flows;   /* the same worker has it; NULL: the path is off */
	struct lb_wakeup_queue wakeups;   /* sessions whose wait for a backend is over */
	enum lb_log_format log_format;
	/* Writes a line to the access log; must not block. NULL: there is no access log. */
	void (*log_line)(struct lb_flow_env *env, const char *line, size_t len);
};

#endif
