/* SPDX-License-Identifier: MIT */
/* Keeps keepalived or BIRD running with the addresses of lb-kube's table, while it has the lock. */
#ifndef LB_TOOLS_ANNOUNCE_SPEAKER_H
#define LB_TOOLS_ANNOUNCE_SPEAKER_H

#include "tools/lb-announce/child.h"

struct lb_announce_speaker {
	struct lb_announce_task task;
	struct lb_announce_child child;
	char *text;          /* the file that the child has read; NULL: none */
	bool is_restarted;   /* in place of a reload, so the pod stays ready */
	uint64_t started_ms; /* of the child */
};

void lb_announce_speaker_open(struct lb_announce_speaker *s, const struct lb_announce_options *o);
/* Afterwards s->task.trouble tells how things are. */
void lb_announce_speaker_run(struct lb_announce_speaker *s);
/* Withdraws all addresses, also those that a killed keepalived has left. */
void lb_announce_speaker_withdraw(struct lb_announce_speaker *s);
/* Ends the child, and leaves the addresses to the next pod. */
void lb_announce_speaker_hand_over(struct lb_announce_speaker *s);
void lb_announce_speaker_close(struct lb_announce_speaker *s);

#endif
