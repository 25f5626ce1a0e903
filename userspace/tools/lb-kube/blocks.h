/* SPDX-License-Identifier: MIT */
/*
 * Rules that this host leaves out for a while. The daemon refuses a whole file for one rule, and
 * would not even start with it. A Service's map <blocked> has an entry for the name of such a rule.
 */
#ifndef LB_TOOLS_KUBE_BLOCKS_H
#define LB_TOOLS_KUBE_BLOCKS_H

#include <sys/types.h>

#include "tools/lb-kube/store.h"

/*
 * Blocks the rules whose ports other programs have. Sockets of <daemon> and our user are no such.
 */
void lb_kube_blocks_find_busy(const struct lb_kube_store *store, uid_t daemon);
/*
 * Blocks the rules of the last output that the daemon's <refusal> blames. False: it blames none.
 * Rules that the text <in_force> has too are spared, because then the mistake is in lb.yaml.
 */
bool lb_kube_blocks_blame(const struct lb_kube_store *store, const char *refusal,
			  const char *in_force);
/* Sets <left_out> of all rules, and complains. Returns whether any rule is blocked. */
bool lb_kube_blocks_apply(const struct lb_kube_store *store);

#endif
