/* SPDX-License-Identifier: MIT */
/*
 * `--wait`: asks the daemon again and again how far some backends are from their states. Each
 * question has its own connection, so a wait outlasts an upgrade or a restart of the daemon. It
 * also says how long the wait still lasts, so that the drains close idle flows just in time.
 */
#ifndef LB_TOOLS_LBCTL_WAIT_H
#define LB_TOOLS_LBCTL_WAIT_H

#include <jansson.h>
#include <stdint.h>

#include "tools/common/ask.h"

struct lb_wait {
	const char *path;       /* of the admin socket */
	struct lb_ask question; /* `set`, with a rule and states */
	uint64_t begin_ms, end_ms;
	/* For `remove`, whose backend has arrived when it has no flow; otherwise NULL. */
	const char *removed_from, *removed;
	bool is_taken_out;   /* that backend has been disabled */
	json_t *reply;       /* owned: the last reply, whose "backends" tell how far they are */
	bool misses_flows;   /* an old daemon may have flows that were not counted */
	bool is_put_off;     /* <reply> refuses the question for now */
	bool has_met_daemon; /* a daemon that is away is therefore expected back */
};

/*
 * Waits until each backend that is to be ready has passed a health check that began after
 * this call. Returns 0, also when the daemon finds the question wrong; -ETIMEDOUT; or the -errno
 * of a daemon that cannot be reached at the first try or at the last.
 */
int lb_wait_for_checks(struct lb_wait *w);
/*
 * Waits until each backend has reached its state, also in the old daemons that keep flows. Returns
 * like the function above, or -ENOENT when a backend or its rule is gone. From then on, both
 * return -ECANCELED when a backend that is to be removed is back in service.
 */
int lb_wait_for_states(struct lb_wait *w);
/* Whether <row> of w->reply holds up lb_wait_for_checks(), if <checks>, or else the other wait. */
bool lb_wait_is_for(const struct lb_wait *w, const json_t *row, bool checks);

#endif
