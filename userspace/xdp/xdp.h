/* SPDX-License-Identifier: MIT */
/*
 * Forwarding at XDP (lb/xdp.h) in a daemon. With `graft.hook: xdp` it has the program, and the
 * thread renews the deadline and runs xdp/interfaces.h, hops.h and pairs.h. The counters and the
 * switch of `lbctl xdp` outlast both. Main thread, if nothing else is said.
 *
 *   unused --lb_xdp_load()--> loaded --lb_xdp_start()--> forwarding --lb_xdp_hand_over()--> left
 *      ^                         |                           |                           |
 *      +-------------------------+------lb_xdp_unload()------+---------------------------+
 */
#ifndef LB_XDP_XDP_H
#define LB_XDP_XDP_H

#include "xdp/counts.h"
#include "xdp/view.h"

struct lb_graft_table;
struct lb_udp_program;
struct lb_xdp;
struct lb_xdp_hook;

/* Loads nothing yet. 0 or -ENOMEM. */
int lb_xdp_new(struct lb_xdp **ret);
/* Unloads too. Does nothing for NULL inside. */
void lb_xdp_free(struct lb_xdp **x);

/*
 * Loads the program and attaches the hook, which may need the privileges of the start. Changes
 * nothing that a previous daemon still uses. A failure is logged, and leaves the flows at TC.
 * <grafts> and <hook> stay in use until lb_xdp_unload().
 */
void lb_xdp_load(struct lb_xdp *x, struct lb_graft_table *grafts, struct lb_xdp_hook *hook);
/* In place of lb_xdp_load(): the configuration asks for XDP in vain. Logs <why> if it is new. */
void lb_xdp_do_without(struct lb_xdp *x, const char *why);
bool lb_xdp_is_loaded(const struct lb_xdp *x);
/* Lets a loaded program forward the flows of <udp> too. A failure is logged: they stay at TC. */
void lb_xdp_add_udp(struct lb_xdp *x, const struct lb_udp_program *udp);
/* Puts a loaded program into the hook. Does nothing a second time. */
void lb_xdp_start(struct lb_xdp *x);
/* Returns all flows to TC. The hook stays attached. NULL is fine. */
void lb_xdp_unload(struct lb_xdp *x);

/* --- takeovers -------------------------------------------------------------------------------- */

/* Before lb_xdp_start(): the previous daemon had this pair open, so it needs no trial. */
void lb_xdp_adopt_pair(struct lb_xdp *x, const char *in, const char *out);
/* Takes what the previous daemon has counted so far. It may tell that several times. */
void lb_xdp_adopt_counts(struct lb_xdp *x, const struct lb_xdp_counts *told);
/* Another daemon serves. The program forwards for a moment more, until that one replaces it. */
void lb_xdp_hand_over(struct lb_xdp *x);

/* --- any thread ------------------------------------------------------------------------------- */

/* Moves all flows to TC, or lets them return and tries again wherever XDP has failed. */
void lb_xdp_switch(struct lb_xdp *x, bool on);

struct lb_xdp_report {
	bool configured;   /* `graft.hook` is `xdp` */
	bool switched_off; /* by lb_xdp_switch() */
	char why[256];     /* all flows take TC; "": XDP is in use */
	struct lb_xdp_view view;
	struct lb_xdp_counts counts;
};
/* 0 or -ENOMEM. */
int lb_xdp_report(struct lb_xdp *x, struct lb_xdp_report **ret);
/* Does nothing for NULL inside. */
void lb_xdp_report_free(struct lb_xdp_report **r);

#endif
