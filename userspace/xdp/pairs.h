/* SPDX-License-Identifier: MIT */
/*
 * Decides for each pair of interfaces whether XDP forwards from one to the other. A pair is used
 * after a trial, and returns to TC when its frames vanish.
 */
#ifndef LB_XDP_PAIRS_H
#define LB_XDP_PAIRS_H

#include <stdint.h>

#include "xdp/interfaces.h"

struct lb_graft_table;
struct lb_loop;
struct lb_xdp_pairs;

enum lb_xdp_pair_state {
	LB_XDP_PAIR_BARRED,  /* by one of its interfaces */
	LB_XDP_PAIR_UNTRIED, /* it waits for packets, or for the result of its trial */
	LB_XDP_PAIR_OPEN,
	LB_XDP_PAIR_FAILED,
};

struct lb_xdp_pairs_opts {
	struct lb_xdp_program *program;
	struct lb_graft_table *grafts;
	struct lb_loop *loop;
	/* Called from a timer when lb_xdp_pairs_state() may have changed. */
	void (*changed)(void *arg);
	void *arg;
};

/* Call these functions in the loop's thread, or while it does not run. 0 or -errno. */
int lb_xdp_pairs_open(struct lb_xdp_pairs **ret, const struct lb_xdp_pairs_opts *opts);
/* Does nothing for NULL inside. */
void lb_xdp_pairs_close(struct lb_xdp_pairs **p);
/* Takes the list of lb_xdp_ifaces_list(), which stays valid until the next call. */
void lb_xdp_pairs_follow_ifaces(struct lb_xdp_pairs *p, const struct lb_xdp_interface *list,
				size_t count);
/* Gives the pairs that have failed another trial. */
void lb_xdp_pairs_try_again(struct lb_xdp_pairs *p);
/* Opens a pair without a trial, as the previous daemon had it open. It is watched as usual. */
void lb_xdp_pairs_adopt(struct lb_xdp_pairs *p, uint32_t in, uint32_t out);
/* <in> and <out> are numbers of interfaces. *why can follow "as", and is "" for an open pair. */
enum lb_xdp_pair_state lb_xdp_pairs_state(const struct lb_xdp_pairs *p, uint32_t in, uint32_t out,
					  const char **why);
/* How often a pair has failed. Any thread. */
uint64_t lb_xdp_pairs_fallbacks(const struct lb_xdp_pairs *p);

#endif
