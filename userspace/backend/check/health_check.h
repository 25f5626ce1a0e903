/* SPDX-License-Identifier: MIT */
/*
 * Active health checks: checks each backend periodically and reports when it goes down or comes up.
 * health.h defines when that is. This file decides nothing about flows.
 *
 * The first check of a backend is due at once. Later ones are spread at random, so
 * that the backends are not all checked at the same moment. A check that is due may have to wait
 * for a slot (slots.h).
 *
 * The loop's thread calls these functions, unless a comment says otherwise.
 */
#ifndef LB_BACKEND_CHECK_HEALTH_CHECK_H
#define LB_BACKEND_CHECK_HEALTH_CHECK_H

#include "backend/check/health.h"
#include "backend/pool.h"
#include "loop/loop.h"

struct lb_check_contexts;
struct lb_health_checks;
struct lb_health_check; /* the checks of one backend */

/* A backend has gone down or come up. */
struct lb_health_change {
	void *watcher; /* as given to lb_health_checks_add() */
	struct lb_backend *backend;
	bool up;
	bool paused;       /* it is not <up> at its own request, and keeps its flows */
	const char *cause; /* why the last check failed; NULL if <up> */
	uint32_t answers;  /* consecutive checks that led to the change */
	uint64_t was_ms;   /* time in the previous state; 0: this is the first change */
};

/* From the worst to the best. */
enum lb_soundness { LB_SOUNDNESS_UNSOUND, LB_SOUNDNESS_UNKNOWN, LB_SOUNDNESS_SOUND };

struct lb_health_checks_opts {
	struct lb_loop *loop;
	void (*changed)(const struct lb_health_change *change);
	/* Reports the result of each check, before changed(). <cause> NULL: good. May be NULL. */
	void (*answered)(void *watcher, const char *cause);
	/* A check has passed, but not in full. Reported when that is news. May be NULL. */
	void (*warned)(void *watcher, const struct lb_backend *backend, const char *warning);
	/* The best lb_health_check_soundness() among the other backends that take clients. */
	enum lb_soundness (*find_better)(void *watcher, uint64_t since_ns);
	/*
	 * For checks whose results the nodes of a cluster share (health_check.share): whether other
	 * nodes have found the same state <up>. This node then need not check the backend before
	 * *until_ms. NULL: none is shared.
	 */
	bool (*vouched)(void *watcher, bool up, uint64_t *until_ms);
};

/* Returns 0 or -errno. Any thread may call it before the loop runs. */
int lb_health_checks_new(struct lb_health_checks **ret, const struct lb_health_checks_opts *opts);
/* No check starts until lb_health_checks_release(). Call this before the loop runs. */
void lb_health_checks_hold(struct lb_health_checks *h);
/* Starts the checks that have become due meanwhile. The loop's thread. */
void lb_health_checks_release(struct lb_health_checks *h);
/*
 * Checks <b> periodically, as <rule> configures it; the first check is due at once. <rule> and <b>
 * must outlive *ret. Checks with the same <rule_index> share their slots. Checks over TLS take a
 * reference to a context of <tls>. Returns 0 or -ENOMEM. Called by the loop's thread, or before the
 * loop runs.
 */
int lb_health_checks_add(struct lb_health_checks *h, const struct lb_rule_config *rule,
			 uint32_t rule_index, const struct lb_check_contexts *tls,
			 struct lb_backend *b, void *watcher, struct lb_health_check **ret);
/*
 * Configures the checks by <rule> from now on; <rule> must outlive <c>. The known state of the
 * backend stays. If <changed> says that `health_check` differs, or the check connects in another
 * way than before, a running check is aborted and the next one is due at once. Returns 0, or
 * -ENOMEM: checks then still send the previous request.
 */
int lb_health_checks_renew(struct lb_health_check *c, const struct lb_rule_config *rule,
			   const struct lb_check_contexts *tls, bool changed);
/* Returns the state of the backend. */
struct lb_health lb_health_check_state(const struct lb_health_check *c);
/* Replaces that state, without a report. */
void lb_health_check_set_state(struct lb_health_check *c, struct lb_health state);
/* Whether this node skips its checks because other nodes report the same state. */
bool lb_health_check_trusts(const struct lb_health_check *c);
/*
 * The results of other nodes have changed. Backends whose checks were skipped because of those
 * results are checked at once, unless other nodes still report the same state.
 */
void lb_health_checks_look_again(struct lb_health_checks *h);
/* A floating source has come or gone: checks that depend on a source begin anew, at once. */
void lb_health_checks_follow_sources(struct lb_health_checks *h);
/*
 * Flows to the backend have failed: the next check comes early, whatever other nodes report. The
 * earliest time is `fast_interval_ms` after the last check, as after a failed one. Does nothing
 * while the backend is down.
 */
void lb_health_check_doubt(struct lb_health_check *c);
/*
 * Whether the backend is up, and has passed its last check, which began at lb_clock_ns() <since_ns>
 * or later. If none has begun since then, one is due at once.
 */
bool lb_health_check_passed_since(struct lb_health_check *c, uint64_t since_ns);
/* The same for a check that has passed without being impaired. */
enum lb_soundness lb_health_check_soundness(struct lb_health_check *c, uint64_t since_ns);
/* Ends the checks of a backend. No callback comes any more. Does nothing for NULL inside. */
void lb_health_checks_remove(struct lb_health_check **pc);
/*
 * Frees everything, with all checks. Waits up to a second for their connections to end. The loop
 * must not run any more. Does nothing for NULL inside.
 */
void lb_health_checks_free(struct lb_health_checks **ph);

#endif
