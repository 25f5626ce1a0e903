/* SPDX-License-Identifier: MIT */
/*
 * Brings rules onto the path `nat` (lb/nat.h), on which the kernel begins connections by itself: it
 * tells the programs where rules listen, which backends are next, and how packets leave this host,
 * and keeps that up to date. A borrowed thread follows addresses, routes and filters.
 *
 * Only the main thread calls these functions. NULL is fine for all but the first.
 */
#ifndef LB_TCP_NAT_NAT_H
#define LB_TCP_NAT_NAT_H

#include <stddef.h>
#include <stdint.h>

#include "base/words.h"
#include "tcp/nat/limits.h"

struct lb_config;
struct lb_graft_table;
struct lb_graft_trust;
struct lb_limits;
struct lb_nat;
struct lb_nat_backends;
struct lb_nat_flows;
struct lb_nat_service;
struct lb_rule;
struct lb_rule_config;
struct lb_tcp_sysctls;

/* The listener keeps *filter between two visits. It is 0 at the first one. */
typedef void lb_nat_listener_fn(void *arg, const struct lb_rule *rule, int fd, uint8_t *filter);

/* What the path gets from the service, and reports to it. All pointers are borrowed. */
struct lb_nat_env {
	struct lb_nat *nat; /* NULL: the path is not in service; so are the next three */
	struct lb_nat_backends *backends;
	struct lb_nat_flows *flows;
	struct lb_graft_table *table;
	struct lb_graft_trust *trust;
	const struct lb_tcp_sysctls *sysctls;
	struct lb_limits *shared; /* the limits of the cluster; NULL: the node is in none */
	bool lacks_ports;         /* no local port of the path could be reserved */

	/* The rules in service, by lb_rule.index. Only the main thread uses these six members. */
	const struct lb_config *const *config;
	struct lb_rule *rules;
	const size_t *rules_count;
	/* Whether a reload has removed the rule at <index>. */
	bool (*is_gone)(const struct lb_nat_env *env, size_t index);
	/* Calls <fn> for each listener, in the thread of its worker, and waits for all. */
	void (*visit_listeners)(const struct lb_nat_env *env, lb_nat_listener_fn *fn, void *arg);
	/* Moves the young flows of all rules into the flow table, and waits for that. */
	void (*take_flows)(const struct lb_nat_env *env);

	enum lb_why why;                /* atomic: why all SYNs go to the listeners */
	bool limits[LB_NAT_LIMIT_MAX_]; /* atomic: those that are reached */
};

/*
 * Makes the service for <env>, whose .nat and .flows are open. Returns 0 or -errno. The path stays
 * closed until lb_nat_service_open_path().
 */
int lb_nat_service_new(struct lb_nat_service **ret, struct lb_nat_env *env);
void lb_nat_service_free(struct lb_nat_service **n);

/*
 * Opens the path for the rules in service. When the function returns, they are on it, unless the
 * host or their configuration keeps them from it. Call it after the start, after a reload, and when
 * a takeover has failed, also without a service: it sets lb_rule.nat_why. The workers must run.
 */
void lb_nat_service_open_path(struct lb_nat_service *n, struct lb_nat_env *env);
/* Call it before a reload gives <rule> its <config>: the rule may have to leave the path first. */
void lb_nat_service_expect(struct lb_nat_service *n, const struct lb_rule *rule,
			   const struct lb_rule_config *config);
/*
 * Closes the path: new connections go to the listeners. Those on the path go on. Call it before
 * a drain, and before another daemon takes over.
 */
void lb_nat_service_close_path(struct lb_nat_service *n);
/* Lets go of all rules: their backends may be freed, and another daemon may use the tables. */
void lb_nat_service_release(struct lb_nat_service *n);

#endif
