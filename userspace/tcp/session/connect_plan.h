/* SPDX-License-Identifier: MIT */
/*
 * Decides what a session does next while it has no backend: try one, wait in the queue, pause, or
 * refuse its client. connect.c does it. A session goes through three phases:
 *
 *   RETRIES       The tries that `retries` allows, then a backup. When all backends have failed, a
 *                 pause comes before the next round; with `retries: each` there is one round.
 *   FULL          Only with a queue, and only if a backend was full: the tries went to the others,
 *                 so the client has had no chance with that one. It tries each backend that is
 *                 left once, and waits for those that are full.
 *   LAST_RESORT   The client would be refused, so it tries backends that are merely ejected.
 *
 * A pause is also spent on backends that were ejected for failed connects: these cannot harm the
 * client. A backend that accepts and then resets can, so it only serves as the last resort.
 *
 * A client that has found nothing to try waits for backends whose first check is under way, for up
 * to `connect_ms`. It goes through the phases anew after each short pause.
 *
 * With `redispatch: false`, the phases only find the first backend. All retries go to that one.
 * With `affinity_retries`, the first retries of a sticky or hashed client do.
 *
 * With `source: client`, a client passes over backends that cannot be reached from its address, and
 * over those without a way back to it. If these are all it has, it insists on one of the latter.
 *
 * This file never touches a descriptor or a timer. Worker's thread only.
 */
#ifndef LB_TCP_SESSION_CONNECT_PLAN_H
#define LB_TCP_SESSION_CONNECT_PLAN_H

#include <lb/flow.h>

#include "backend/balance/select.h"
#include "backend/balance/tried.h"

struct lb_session;

enum lb_plan_phase { LB_PLAN_RETRIES = 0, LB_PLAN_FULL, LB_PLAN_LAST_RESORT };

/* All zero: the session has tried nothing. */
struct lb_plan {
	struct lb_tried tried;   /* backends that are not tried again before the next round */
	uint64_t last_tried;     /* the id of the backend of the last try */
	uint64_t pause_until_ms; /* when the pause ends that is spent on ejected backends; or 0 */
	uint64_t sticky_before;  /* the client's backend when it came; 0: none, or it has left */
	uint32_t uncounted;      /* tries beside `retries`, such as those at ejected backends */
	uint32_t ejected_in_row; /* those of the present pause, or of the last resort */
	enum lb_reason reason;   /* the session's reason before those tries */
	enum lb_plan_phase phase;
	/* When it began to wait for first checks; or 0. */
	uint64_t awaits_since_ms;
	bool met_full;     /* a backend that the client has not tried was full */
	bool insists;      /* it accepts backends that it would avoid: lb_select_ask.insists */
	bool has_left_own; /* `affinity_retries` applies no longer */
	bool has_spare;    /* it has the try of lb_sticky_is_failing() left */
	bool searches;     /* lb_sticky_connects() counts the session */
	bool probes;       /* the last try went to a backend on probation */
};

struct lb_plan_step {
	enum { LB_PLAN_REFUSE = 0, LB_PLAN_CONNECT, LB_PLAN_QUEUE, LB_PLAN_PAUSE } action;
	struct lb_backend *backend; /* CONNECT: taken by lb_select_take() */
	uint64_t ms;                /* CONNECT: the time that it may take; PAUSE: its length */
	struct lb_select_ask ask;   /* QUEUE: what the session waits for */
};

/*
 * Returns the next step of <s>. s->reason must say why the last try has failed; after
 * LB_PLAN_REFUSE it is the reason of the refusal. For <selected> see lb_select_ask.
 */
struct lb_plan_step lb_plan_next(struct lb_session *s, uint64_t selected);
/* Notes a try at the backend with <id>. Returns 0 or -ENOMEM. */
int lb_plan_note_try(struct lb_plan *p, uint64_t id);
/*
 * <s> cannot wait for a full backend, as s->reason says. Returns true if it goes on with
 * lb_plan_next(), and false if it is to close.
 */
bool lb_plan_give_up_waiting(struct lb_session *s);
/* Whether <s> could leave its try for a backend that it has not tried, and lose no affinity. */
bool lb_plan_has_other(const struct lb_session *s);
/* Returns after how long <s>, which is in the queue, may begin a new round; 0: it may not. */
uint64_t lb_plan_round_ms(const struct lb_session *s);

/* Whether the last try went to a backend that was ejected already. */
static inline bool lb_plan_took_ejected(const struct lb_plan *p)
{
	return p->probes || p->pause_until_ms || p->phase == LB_PLAN_LAST_RESORT;
}

#endif
