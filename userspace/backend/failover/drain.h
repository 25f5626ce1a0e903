/* SPDX-License-Identifier: MIT */
/*
 * Draining: a backend gets new flows only from its sticky clients, and its old ones live on. If
 * there is a deadline, flows that are busy then are reset. Flows that look idle are closed
 * properly, and drain_plan.h says when. A flow looks idle if it has been silent for some seconds,
 * both sides have received all data and could take more, and the backend has sent last.
 * `drain: true` in lb.yaml and `lbctl drain` are the same state. All functions belong to the thread
 * that watches the backends, if nothing else is said.
 */
#ifndef LB_FAILOVER_DRAIN_H
#define LB_FAILOVER_DRAIN_H

#include "backend/failover/drain_plan.h"
#include "backend/failover/forecast.h"
#include "backend/failover/resets.h"
#include "flow/visit.h"
#include "tcp/session/env.h"

struct lb_drains;
struct lb_loop;

/* All pointers are borrowed until lb_drains_free(). */
struct lb_drains_opts {
	struct lb_loop *loop;
	struct lb_resets *resets;
	const struct lb_flow_stores *stores;
};

/* 0 or -errno. Any thread. */
int lb_drains_new(struct lb_drains **ret, const struct lb_drains_opts *opts);
/*
 * Until this call, drains end no flow and move no sticky client. A starting daemon first has to
 * learn which drains lbctl has undone or given more time, and it may still fail. Main thread.
 */
void lb_drains_start(struct lb_drains *d);
/*
 * Call this when the watching thread has ended and the workers still run. Waits until the workers
 * have ended their visits of flows.
 */
void lb_drains_stop(struct lb_drains *d);
/* NULL inside is fine. */
void lb_drains_free(struct lb_drains **d);

/*
 * Starts the drain of <b> of <rule>, or changes its terms. Writes one line to the log, unless
 * <quietly>. Returns 0, or -ENOMEM with nothing changed.
 */
int lb_drain_begin(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b,
		   struct lb_drain_terms terms, bool quietly);
/* Returns the terms of a drain that `drain: true` begins. */
struct lb_drain_terms lb_drain_terms_of_file(const struct lb_rule *rule);
/* Notes whether the terms of the drain of <b> are those of a command, which have to be saved. */
void lb_drain_note_ordered(struct lb_backend *b, bool ordered);
/* Notes that a command waits for the drain of <b>, if there is one: see lb_drain_plan_await(). */
void lb_drain_note_wait(struct lb_drains *d, struct lb_backend *b, uint64_t wait_ms);
/*
 * Ends the drain of <b>, which takes flows again unless it is also down, ejected or disabled.
 * Returns false when <b> did not drain.
 */
bool lb_drain_end(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b);

/*
 * Starts the drain of <b>, of <rule>'s pool, if the backend is marked to drain (`drain: true`).
 * Returns 0 or -ENOMEM.
 */
int lb_drain_follow(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b);
/* Notes that <b> has left the pool. The drain goes on while <b> has flows. */
void lb_drain_note_removed(struct lb_drains *d, struct lb_backend *b);

/* Keeps the drain of <b>, which has left the pool, for flows of the previous daemon. */
void lb_drain_await(struct lb_backend *b);
/* The previous daemon has ended, so no more flows will come. Any thread. */
void lb_drains_end_awaiting(struct lb_drains *d);
/* Resumes drains that were done, because flows of an earlier daemon have come. Any thread. */
void lb_drains_resume(struct lb_drains *d);
/*
 * Drains all backends for a stop, whose timeouts.drain_ms runs from <stop_ms> on, by lb_clock_ms().
 * Flows without a rule have <ruleless_ms>. Any thread.
 */
void lb_drains_all(struct lb_drains *d, uint64_t stop_ms, uint64_t ruleless_ms);

/*
 * Ends the flows of <rule>, whose timeouts.drain_ms is over: closes the idle ones, and resets the
 * others. Each kernel flow takes over 100 microseconds, so a call ends only a part of many. Returns
 * true when all have ended. Main thread.
 */
bool lb_drains_end_rule(struct lb_drains *d, const struct lb_rule *rule);

/*
 * Returns after which time without a byte a flow looks idle: five seconds, or half of <drain_ms> if
 * that is more. Only a stop gives the rule's timeouts.drain_ms. Any thread.
 */
uint64_t lb_drain_idle_ns(uint64_t drain_ms);
/*
 * Closes the visited TCP flow <f> if <silence_ms> of lb_drain_plan_silence_ms() says so. <drain_ms>
 * is as above. True: it has. Its worker.
 */
bool lb_drain_close_if_idle(const struct lb_flow_ref *f, uint64_t silence_ms, uint64_t drain_ms);

/* A rule that the previous daemon had, and this one lacks. */
struct lb_former_rule {
	uint32_t hash; /* lb_hash_name() of its name */
	uint64_t drain_ms;
};

/*
 * Ends the kernel flows whose rule an upgrade has dropped, as lb_drains_end_rule() does. They have
 * the drain_ms of their rule in <rules> from now on, or <other_ms> if it is not there. Takes over
 * <rules>, which is from malloc(3). Main thread, once.
 */
void lb_drains_end_ruleless(struct lb_drains *d, struct lb_former_rule *rules, size_t count,
			    uint64_t other_ms);

/*
 * Whether <b> of <rule> drains, has no flow left in this daemon, and cannot get one from a sticky
 * client. Any thread that may read <rule>.
 */
bool lb_drain_is_done_here(const struct lb_rule *rule, const struct lb_backend *b);
/* The same, and the previous daemon has no flow to <b> either. */
bool lb_drain_is_done(const struct lb_rule *rule, const struct lb_backend *b);

struct lb_drain_report {
	uint64_t flows;
	struct lb_forecast forecast;
	uint64_t since_ms;           /* time since the drain began */
	uint64_t cut_in_ms;          /* time until flows are cut; LB_DRAIN_NEVER: never; 0: now */
	struct lb_drain_terms terms; /* from now on */
	uint64_t silence_ms;         /* of lb_drain_plan_silence_ms() */
	bool ordered;                /* see lb_drain_note_ordered() */
	bool sticky;                 /* sticky clients may still bring new flows */
	uint64_t closed, cut;        /* flows so far: idle ones closed, those cut at the deadline */
};
/* Describes the drain of <b> in *ret. Returns false when <b> does not drain. */
bool lb_drain_report(const struct lb_drains *d, const struct lb_backend *b,
		     struct lb_drain_report *ret);

#endif
