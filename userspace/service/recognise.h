/* SPDX-License-Identifier: MIT */
/*
 * Decides which rules and SNI routes of a new configuration are old ones, perhaps under another
 * name. Reloads, dry runs, upgrades and starts all ask here. Pure: any thread.
 */
#ifndef LB_SERVICE_RECOGNISE_H
#define LB_SERVICE_RECOGNISE_H

#include "service/outline.h"

/* The rules before and after a change of the configuration. Start from zeros. */
struct lb_kinship {
	struct lb_outlines was, is;
};

/*
 * Pairs the outlines of both sides by their member <same>, and sets <merged_into> in those of <was>
 * that are left. Where several fit equally well, the first one is taken. Returns 0 or -ENOMEM.
 */
int lb_recognise(struct lb_kinship *k);
void lb_kinship_fini(struct lb_kinship *k);

/* Whether <o> has another name on the other side. A route is renamed with its rule. */
bool lb_outline_is_renamed(const struct lb_outline *o);
/* Whether no rule of the new configuration continues <was>, so that its flows have to end. */
static inline bool lb_outline_ends(const struct lb_outline *was)
{
	return !was->same && !was->merged_into;
}

#endif
