/* SPDX-License-Identifier: MIT */
/*
 * A walk visits a worker's sessions, oldest first. It may pause between two sessions for any time.
 * Meanwhile sessions may end, even the one that is next, and new ones may begin. Sessions that
 * began after the walk are not visited, so every walk ends. Worker's thread only.
 */
#ifndef LB_TCP_SESSION_WALK_H
#define LB_TCP_SESSION_WALK_H

#include "flow/store.h"

struct lb_flow_env;
struct lb_session;

/* Begins a walk, which must be ended with lb_walk_end(). */
void lb_walk_begin(struct lb_flow_env *env, struct lb_walk *w);
/* Returns the next session, which the caller may close, or NULL when none is left. */
struct lb_session *lb_walk_next(struct lb_flow_env *env, struct lb_walk *w);
void lb_walk_end(struct lb_walk *w);

/* <node> is about to be removed from env->sessions: walks that would visit it next skip it. */
void lb_walk_pass_over(struct lb_flow_env *env, const struct lb_list *node);

#endif
