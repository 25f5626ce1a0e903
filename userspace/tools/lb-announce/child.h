/* SPDX-License-Identifier: MIT */
/* The process of keepalived or BIRD, together with its own children. */
#ifndef LB_TOOLS_ANNOUNCE_CHILD_H
#define LB_TOOLS_ANNOUNCE_CHILD_H

#include <sys/types.h>

#include "tools/lb-announce/method.h"

/* All zero but <method> is a child that does not run. */
struct lb_announce_child {
	const struct lb_announce_method *method;
	pid_t pid;           /* 0: it does not run */
	uint64_t changed_ms; /* when it last started, reloaded or ended */
	char failure[160];   /* why it has last ended by itself, or not started */
};

void lb_announce_child_start(struct lb_announce_child *c);
void lb_announce_child_reload(struct lb_announce_child *c);
/* Returns true once if the child has ended by itself. */
bool lb_announce_child_has_failed(struct lb_announce_child *c);
/* Lets the child withdraw its addresses, and waits for that. */
void lb_announce_child_stop(struct lb_announce_child *c);
/* Ends the child so that the network does not notice. */
void lb_announce_child_kill(struct lb_announce_child *c);

#endif
