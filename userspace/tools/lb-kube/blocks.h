/* SPDX-License-Identifier: MIT */
/*
 * Rules that this host leaves out for a while. The daemon refuses a whole file for one rule, and
 * would not even start with it. A Service's map <blocked> has an entry for the name of such a rule.
 */
#ifndef LB_TOOLS_KUBE_BLOCKS_H
#define LB_TOOLS_KUBE_BLOCKS_H

#include <sys/types.h>

#include "tools/lb-kube/store.h"

struct lb_kube_blocks {
	const struct lb_kube_store *store;
	uid_t daemon; /* its sockets make no port busy, nor do those of our own user */
	/* By `udp`: the set of addresses where those listened at the last scan; NULL: unknown. */
	json_t *served[2];
};

/* Blocks the rules whose ports other programs have. <absent>: no daemon could refuse them. */
void lb_kube_blocks_scan(struct lb_kube_blocks *b, bool absent);
/*
 * Blocks the rules of the last output that the daemon's <refusal> blames. False: it blames none.
 * A rule that works is spared, because then the mistake is in lb.yaml. That is one which the text
 * <in_force> has too, or with NULL, one for which a daemon listens.
 */
bool lb_kube_blocks_blame(struct lb_kube_blocks *b, const char *refusal, const char *in_force);
/* Blocks all rules for which no daemon listens yet, so that changes of the others get through. */
void lb_kube_blocks_put_off_new(struct lb_kube_blocks *b);
void lb_kube_blocks_expire(struct lb_kube_blocks *b);
/* Sets <left_out> of all rules, and complains. Returns whether any rule is blocked. */
bool lb_kube_blocks_apply(struct lb_kube_blocks *b);
void lb_kube_blocks_free(struct lb_kube_blocks *b);

#endif
