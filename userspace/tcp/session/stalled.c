/* SPDX-License-Identifier: MIT */
/* See stalled.h. This file must never make more than SESSIONS_MAX system calls at a time. */
#include "tcp/session/stalled.h"

#include <linux/tcp.h>

#include "tcp/table/repair.h"

#define SESSIONS_MAX 512
/*
 * Retransmission timeouts in a row after which a flow is stalled. Each is twice as long as the one
 * before: together 1.4 s at least.
 */
#define TIMEOUTS 3

static bool stalled_has_repeated(const struct lb_session *s)
{
	struct tcp_info info;

	return !lb_graft_socket_info(s->pair.leg[LB_LEG_BACKEND].watch.fd, &info) &&
	       info.tcpi_retransmits >= TIMEOUTS;
}

void lb_stalled_check(struct lb_flow_env *env)
{
	struct lb_walk *walk = &env->stalled;

	for (int i = 0; i < SESSIONS_MAX; i++) {
		struct lb_session *s = lb_walk_next(env, walk);

		if (!s) {
			/*
			 * All sessions were checked: the next call begins with the oldest ones
			 * again.
			 */
			lb_walk_end(walk);
			lb_walk_begin(env, walk);
			return;
		}
		if (!s->served_by->failed || !s->carrying || s->stalled || !stalled_has_repeated(s))
			continue;
		s->stalled = true;
		lb_causes_flow_failed(s->backend, "data was not acknowledged");
		lb_rule_failed(s->served_by, s->backend, LB_FAILURE_STALLED, 0);
	}
}
