/* SPDX-License-Identifier: MIT */
/*
 * Checks a connection limit a second time before it refuses a client. A client may close one
 * connection and open the next, and another worker may accept the new one before the first worker
 * has noticed the close. So the client waits until every worker has handled the events that came
 * before it, mostly for some ten microseconds. Then the limit is checked again.
 *
 * One round of questions to all workers serves all clients that wait in a worker.
 */
#ifndef LB_TCP_SESSION_RECHECK_H
#define LB_TCP_SESSION_RECHECK_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/limits.h>

#include "base/list.h"
#include "loop/loop.h"

struct lb_flow_env;
struct lb_session;

/* A question from the worker <asker> to the worker <visited>: has it handled its earlier events? */
struct lb_recheck_visit {
	struct lb_task task;
	struct lb_flow_env *visited, *asker;
};

/* The state of one worker. Its thread only, except for <left> and the visits under way. */
struct lb_recheck {
	struct lb_list fresh; /* struct lb_session: sessions that wait for the next round */
	struct lb_list asked; /* struct lb_session: sessions that wait for the current round */
	bool running;
	/*
	 * When the last round began. At most one round begins in a millisecond, so that a flood of
	 * clients does not load all workers.
	 */
	uint64_t begun_ms;
	struct lb_timer next;
	uint32_t left; /* atomic: workers that have not answered */
	struct lb_recheck_visit visits[LB_WORKERS_MAX];
};

void lb_recheck_init(struct lb_flow_env *env);

/* Whether <s> would still get its second look. */
bool lb_recheck_is_left(const struct lb_session *s);
/*
 * Decides whether <s>, about to be refused for s->reason, waits for a second look at the limit. If
 * so, lb_session_try_again() follows; until then the session is in a list through s->recheck. If
 * s->timer fires first, the session is refused. Returns false if the session is to be refused now.
 */
bool lb_recheck_wait(struct lb_session *s);

#endif
