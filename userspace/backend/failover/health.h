/* SPDX-License-Identifier: MIT */
/*
 * Acts on the results of health checks, and on failures that flows report (passive_health). A
 * backend that is down or ejected gets no new flows. The flows of one that is down are kept or
 * reset, as its rule says. The log tells of each change once, with the cause. All functions belong
 * to the thread that watches the backends (backends.h), which is called the loop's thread here.
 */
#ifndef LB_FAILOVER_HEALTH_H
#define LB_FAILOVER_HEALTH_H

#include "backend/failover/resets.h"
#include "cluster/peer_health.h"
#include "tcp/session/env.h"

struct lb_health_service;

enum lb_health_sign {
	LB_HEALTH_SIGN_CHECK,   /* a health check has failed */
	LB_HEALTH_SIGN_CONNECT, /* flows could not connect, through no fault of their clients */
	LB_HEALTH_SIGN_DOWN,    /* its health checks have found it down */
};

/* All pointers are borrowed until lb_health_free(). */
struct lb_health_opts {
	struct lb_loop *loop;
	struct lb_resets *resets;
	/* what other nodes know of backends; NULL: there is no cluster */
	struct lb_peer_health *peer_health;
	/*
	 * Called when <b> of <rule> shows signs of having failed. Must not change the pool. NULL:
	 * nobody is told.
	 */
	void (*failed)(void *arg, const struct lb_rule *rule, struct lb_backend *b,
		       enum lb_health_sign sign);
	/* Called when a backend has gone down or come up, also by an ejection. May be NULL. */
	void (*changed)(void *arg);
	void *arg; /* for both */
};

/* 0 or -errno. */
int lb_health_new(struct lb_health_service **ret, const struct lb_health_opts *opts);
/* No backend is checked before this call. The loop's thread. */
void lb_health_begin_checks(struct lb_health_service *h);
/* See lb_health_checks_follow_sources(). The loop's thread. */
void lb_health_follow_sources(struct lb_health_service *h);
/*
 * Call this when the loop does not run any more. What belongs to a watched backend is freed with
 * the backend. NULL is fine.
 */
void lb_health_free(struct lb_health_service **h);

/* Whether flows of a rule with <config> must report failures, with lb_health_failed(). */
bool lb_health_wants_failures(const struct lb_rule_config *config);
/*
 * Begins to watch <b>, of <rule>'s pool, as the rule says. What was known of a backend that had
 * left is forgotten. 0, or -ENOMEM: it is not watched. The loop's thread.
 */
int lb_health_watch(struct lb_health_service *h, const struct lb_rule *rule, struct lb_backend *b);
/*
 * Continues the watch of <b> after rule->config has been replaced: what is known of <b> stays.
 * <changed>: the configuration of its health checks has changed. The loop's thread, before the old
 * configuration is freed.
 */
int lb_health_renew(struct lb_health_service *h, const struct lb_rule *rule, struct lb_backend *b,
		    bool changed);
/*
 * Ends the watch and the checks of <b>. Call this before the caller's reference to <b> is dropped.
 * Harmless when <b> is not watched. The loop's thread.
 */
void lb_health_unwatch(struct lb_backend *b);
/*
 * The weight of <b> has changed: its share follows, at once or in the steps of its slow start. The
 * loop's thread.
 */
void lb_health_reweigh(const struct lb_rule *rule, struct lb_backend *b);
/*
 * Call this when <b> of <rule> may take flows again. If it does, flows of the backups behind it are
 * reset where the rule says so (on_up). The loop's thread.
 */
void lb_health_came_up(struct lb_health_service *h, const struct lb_rule *rule,
		       const struct lb_backend *b);
/* See lb_health_check_passed_since(). True for a backend without checks. The loop's thread. */
bool lb_health_passed_since(const struct lb_backend *b, uint64_t since_ns);
/* What is known of a backend's health. */
struct lb_health_known {
	bool asked, up;         /* its checks have a result, and the result is "up" */
	bool paused;            /* it has asked for a pause, which does not count as <asked> */
	bool awaited;           /* see lb_backend.awaited */
	uint32_t role;          /* a hash of the check's `role` and of where it asks; 0: no role */
	uint64_t ejected_ms;    /* time until its ejection ends; 0: it is not ejected */
	uint32_t ejected_times; /* how often in a row it has been ejected */
	uint64_t slow_ms;       /* time since its slow start began; 0: it has its whole share */
};
/* Returns what is known of <b>. The loop's thread. */
struct lb_health_known lb_health_known(const struct lb_backend *b);
/*
 * Takes over what another daemon knew of <b>, which is watched. Results of this daemon's own checks
 * stay, and results about another role do not count. The loop's thread.
 */
void lb_health_restore(struct lb_backend *b, const struct lb_health_known *known);
/*
 * Returns which node has found out that <b> is up or down: "own" for this node, or <node> with the
 * name of the node that has checked last. NULL: nothing is known. The loop's thread.
 */
const char *lb_health_source(const struct lb_backend *b, char node[LB_WIRE_NAME_MAX]);
/*
 * Reports that a flow has seen <b> fail. This is the function for lb_rule.failed. Any worker that
 * holds <b>.
 */
void lb_health_failed(const struct lb_rule *rule, struct lb_backend *b, uint64_t client);
/* Ends the ejection of <b>. This is for lb_rule.recovered. Any worker that holds <b>. */
void lb_health_recovered(struct lb_backend *b);

#endif
