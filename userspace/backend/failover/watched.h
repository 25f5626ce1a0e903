/* SPDX-License-Identifier: MIT */
/*
 * What the files behind health.h share:
 *
 *   health.c     watches backends, and follows their active checks
 *   ejection.c   follows the failures of their flows
 */
#ifndef LB_FAILOVER_WATCHED_H
#define LB_FAILOVER_WATCHED_H

#include "backend/balance/select.h"
#include "backend/check/health_check.h"
#include "backend/failover/confirm.h"
#include "backend/failover/health.h"
#include "backend/failover/rebalance.h"
#include "backend/failures.h"
#include "backend/passive_health.h"
#include "loop/loop.h"

/*
 * A backend that is watched. This lives as long as the backend, because flows may report failures
 * until then.
 */
struct watched {
	/*
	 * The name under which other nodes know its checks, while they are shared:
	 * health_name_subject().
	 */
	uint64_t subject;
	bool shared;
	struct lb_health_service *health;
	const struct lb_rule *rule;
	struct lb_backend *backend;    /* the backend that is watched */
	struct lb_health_check *check; /* NULL: it has no health check */
	bool checked_elsewhere;        /* the check has an `address` */
	uint32_t role;                 /* see lb_health_known.role */
	struct lb_passive passive;
	/* the configuration that <passive> was made for */
	struct lb_passive_health_config passive_config;
	/* runs until the ejection ends, until a probe's time is over, or until the next proof */
	struct lb_timer back;
	bool unproven; /* it was ejected and is back, but connects may fail as before */
	/* successful connects when the ejection ended; more of them prove that the backend works */
	uint64_t served_then;
	struct lb_timer slow;  /* next step of the slow start */
	uint64_t slow_from_ms; /* when the slow start began */
	/* failures that flows have reported, and the loop has not read */
	struct lb_failures failures;
	struct lb_confirmation *confirmation; /* NULL: none is under way */
	uint32_t unconfirmed;                 /* failures that wait for it */
	struct lb_rebalance rebalance;
	/* the backend is not watched, for the time being or for good */
	bool away;
};

struct lb_health_service {
	struct lb_health_opts opts;
	struct lb_health_checks *checks;
	struct lb_list confirmations;
	struct lb_rebalancer rebalancer;
	/* atomic: other nodes have sent results, and a message to the loop is under way */
	bool heard;
};

static inline uint64_t health_now_ms(const struct watched *w)
{
	return lb_loop_now_ms(w->health->opts.loop);
}

/* --- health.c --------------------------------------------------------------------------------- */

/* Says how many of a rule's backends take flows, and how many backups wait behind them. */
struct standing {
	char text[128];
};

struct standing lb_health_log_count(const struct lb_rule *rule);
/* Calls lb_health_opts.changed. */
void lb_health_tell_change(const struct watched *w);
/* Passes a sign of trouble on to lb_health_opts.failed. */
void lb_health_tell_sign(const struct watched *w, enum lb_health_sign sign);
/* Holds new connections back if the backend's are to be reset first. For lb_select_resume(). */
struct lb_select *lb_health_hold_for_cut(const struct watched *w);
/* Applies `on_down` to the flows of <b>. */
void lb_health_cut_down(const struct lb_health_opts *opts, const struct lb_rule *rule,
			struct lb_backend *b);

/* --- ejection.c ------------------------------------------------------------------------------- */

/* Marks the backend as ejected or not, and asks for a new table. */
void lb_ejection_mark(struct watched *w, bool on, enum lb_probation probation);
/* For watched.back. */
void lb_ejection_on_timer(struct lb_timer *t);
/* For lb_backend.probe_begun. */
int lb_ejection_post_probe(struct lb_backend *b);

#endif
