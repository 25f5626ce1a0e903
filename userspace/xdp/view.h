/* SPDX-License-Identifier: MIT */
/*
 * A copy of what xdp/interfaces.h and pairs.h have decided, in words for users. Reports read it
 * while the thread of XDP goes on, and the log gets the differences between two of them.
 */
#ifndef LB_XDP_VIEW_H
#define LB_XDP_VIEW_H

#include <lb/xdp.h>

#include "xdp/pairs.h"

struct lb_xdp_interface_view {
	char name[IF_NAMESIZE];
	bool at_xdp; /* packets that arrive here can be forwarded at XDP */
	/* Without <at_xdp> it can follow "as". Else it is "", or tells which packets take TC. */
	char why[LB_XDP_WHY_MAX + 64];
};

struct lb_xdp_pair_view {
	char in[IF_NAMESIZE], out[IF_NAMESIZE];
	uint32_t in_number, out_number;
	enum lb_xdp_pair_state state;
	char why[LB_XDP_WHY_MAX];
	enum lb_xdp_pair_state logged; /* the state that the log has told last */
};

/* All zero: it is empty. */
struct lb_xdp_view {
	struct lb_xdp_interface_view *interfaces;
	size_t interfaces_count;
	struct lb_xdp_pair_view *pairs; /* of all interfaces that have a number */
	size_t pairs_count;
};

struct lb_xdp_interface_view lb_xdp_view_interface(const struct lb_xdp_interface *i);
/* Each returns 0, or -ENOMEM with *ret untouched. */
int lb_xdp_view_build(struct lb_xdp_view *ret, const struct lb_xdp_interface *list, size_t count,
		      const struct lb_xdp_pairs *pairs);
int lb_xdp_view_copy(struct lb_xdp_view *ret, const struct lb_xdp_view *v);
void lb_xdp_view_fini(struct lb_xdp_view *v);

/* Returns NULL if <v> has no such pair. */
const struct lb_xdp_pair_view *lb_xdp_view_find_pair(const struct lb_xdp_view *v, const char *in,
						     const char *out);
/*
 * Logs each interface that is new or has changed, and each pair whose use begins or ends. Trials
 * that end as the one before did are left out.
 */
void lb_xdp_view_log(const struct lb_xdp_view *was, struct lb_xdp_view *is);
const char *lb_xdp_pair_state_word(enum lb_xdp_pair_state state);

#endif
