/* SPDX-License-Identifier: MIT */
/*
 * The backends of all rules. This fills their pools, and watches the backends in a thread of its
 * own ("the watching thread"): it looks up their names (backend_set.h) and checks their
 * health (health.h). Main thread, if nothing else is said.
 */
#ifndef LB_FAILOVER_BACKENDS_H
#define LB_FAILOVER_BACKENDS_H

#include "backend/source/ports.h"
#include "tcp/session/env.h"
#include "worker.h"

struct lb_backends;
struct lb_peer_health;
struct lb_backend_set;
struct lb_same_host;

struct lb_backends_opts {
	struct lb_rule *rules;        /* borrowed, as are all pointers here */
	uint32_t rules_max;           /* size of <rules>: rule->index is less */
	struct lb_graft_config graft; /* has the range of local ports for grafts */
	struct lb_port_pool *ports;
	/*
	 * Called in the watching thread when a backend has gone down or come up, or has left its
	 * pool with flows. May be NULL.
	 */
	void (*changed)(void *arg);
	void *arg;
};

/* Returns 0 or -errno. Free *ret with lb_backends_free(). */
int lb_backends_new(struct lb_backends **ret, const struct lb_backends_opts *opts);

/* --- the start -------------------------------------------------------------------------------- */

/*
 * Gives <rule> an empty pool, and the balancing method of <config>. 0, or -errno after a message.
 */
int lb_backends_build(struct lb_rule *rule, const struct lb_rule_config *config);
/* Adds the entries and names of <rules>, which are all built. 0, or -errno after a message. */
int lb_backends_add(struct lb_backends *b, struct lb_rule *rules, size_t count);
/*
 * Fills the pools of <rules>, which are all added. Waits for names, each for as long as its rule
 * says, or until a signal to stop is pending. 0, or -errno after a message.
 */
int lb_backends_resolve(struct lb_backends *b, struct lb_rule *rules, size_t count);
/*
 * Goes on looking up names for a tenth of a second, before the watching thread runs. 0, or -errno
 * after a message: -EINTR when a signal to stop is pending.
 */
int lb_backends_look_up(struct lb_backends *b);
/* Returns a rule for which lb_backend_set_lacks_answer() is true; NULL: there is none. */
const struct lb_rule *lb_backends_find_unanswered(const struct lb_backends *b);
/* How many descriptors health checks and look-ups of <rules> take at most. */
uint64_t lb_backends_descriptors(const struct lb_backends *b, const struct lb_rule *rules,
				 size_t count);

/*
 * Sets *rules to the array of all rules, and returns its length. A rule that is not served has no
 * backend set. The watching thread.
 */
size_t lb_backends_rules(const struct lb_backends *b, struct lb_rule **rules);
/* Whether the rule at <index> is in the configuration. */
bool lb_backends_is_served(const struct lb_backends *b, size_t index);
/* Finds the rule or SNI route with <name>, which may be NULL. The watching thread. */
struct lb_rule *lb_backends_find_rule(const struct lb_backends *b, const char *name);
struct lb_names *lb_backends_names(const struct lb_backends *b);
struct lb_drains *lb_backends_drains(const struct lb_backends *b);
/* Applies drains and the order of backups to adopted flows, without waiting. Any thread. */
void lb_backends_adopted(struct lb_backends *b);
/* Tells lb_health_came_up() that <backend> may take flows again. The watching thread. */
void lb_backends_came_up(const struct lb_backends *b, const struct lb_rule *rule,
			 const struct lb_backend *backend);
/* Runs fn(arg) in the watching thread, soon. Any thread, while it runs. 0 or -ENOMEM. */
int lb_backends_post(struct lb_backends *b, void (*fn)(void *arg), void *arg);
/* Runs fn(arg) in the watching thread, and returns when <fn> has returned: lb_loop_call(). */
void lb_backends_call(struct lb_backends *b, void (*fn)(void *arg), void *arg);

/*
 * Starts the watching thread. The workers run already. <same_host>: NULL when same_host_bypass is
 * not in service. <peer_health>: what other nodes know of backends; NULL without a cluster. Returns
 * 0, or -errno after a message.
 */
int lb_backends_start(struct lb_backends *b, struct lb_same_host *same_host,
		      struct lb_peer_health *peer_health, const struct lb_flow_stores *stores);
/*
 * Begins the health checks. In a takeover, call this when the state of the previous daemon has been
 * read: a first result would decide alone, and reset flows that this state protects.
 */
void lb_backends_begin_checks(struct lb_backends *b);
/* Looks up all host names soon, whatever their time to live. */
void lb_backends_look_up_again(struct lb_backends *b);
/* A floating source has come or gone: backends are checked again, soon. Any thread. */
void lb_backends_follow_sources(struct lb_backends *b);

/* Changes what lb_backends_start() got as <same_host>. Then nothing uses the old one any more. */
void lb_backends_set_same_host(struct lb_backends *b, struct lb_same_host *same_host);

/* --- a change, while the thread runs ---------------------------------------------------------- */

/* What a reload changes in the backends of a rule. */
struct lb_backends_change {
	/* has been built; a rule in service still has its older configuration */
	struct lb_rule *rule;
	const struct lb_rule_config *config;
	/* the configuration of its health checks has changed */
	bool checks_changed;
	/* the rule is in service, and none of its keys has changed */
	bool unchanged;
	/* the file has changed, not the backends that lbctl has added or removed */
	bool by_file;
	/* set by lb_backends_prepare(); NULL: the set in force stays */
	struct lb_backend_set *set;
};

/*
 * Does everything that may fail: looks up the names that are new. 0, or -errno after a message:
 * -EADDRNOTAVAIL when a name has no address, -EINTR when a signal to stop is pending. In any case
 * call lb_backends_commit() or lb_backends_abort() next.
 */
int lb_backends_prepare(struct lb_backends *b, struct lb_backends_change *changes, size_t count);
/*
 * Brings the changes into force. When this returns, all rules have their new configuration, and
 * pools to go with it.
 */
void lb_backends_commit(struct lb_backends *b, struct lb_backends_change *changes, size_t count);
/* Undoes lb_backends_prepare(). */
void lb_backends_abort(struct lb_backends *b, struct lb_backends_change *changes, size_t count);
/*
 * <rule> is not served any more: its backends stay as they are for the flows it has, unwatched. A
 * later change may bring it back. Returns whether one is out of service or has another weight.
 */
bool lb_backends_retire(struct lb_backends *b, struct lb_rule *rule);
/*
 * Frees the pool and the selection of a retired rule that has no flow any more, and clears its
 * config. Returns false when there are other references to a backend of the rule: then try again
 * later.
 */
bool lb_backends_try_free(struct lb_backends *b, struct lb_rule *rule);
/*
 * Frees the pool and the selection of a rule that was never committed, or of any rule when the
 * watching thread does not run.
 */
void lb_backends_free_pool(struct lb_rule *rule);

/* --- the end ---------------------------------------------------------------------------------- */

/* Ends the watching thread; call this before the workers are stopped. NULL is fine. */
void lb_backends_stop(struct lb_backends *b);
/* Call this after lb_backends_stop(). Pools are left to lb_backends_free_pool(). NULL is fine. */
void lb_backends_free(struct lb_backends **b);

#endif
