/* SPDX-License-Identifier: MIT */
/*
 * Hands flows from the daemon that drains to the one that serves, a few at a time. The daemon that
 * serves answers for each of them. A flow that it does not take goes on in the daemon that drains.
 * See tcp/session/handover.h. Main thread.
 */
#ifndef LB_UPGRADE_FLOWS_H
#define LB_UPGRADE_FLOWS_H

#include <stdbool.h>

struct lb_service;
struct lb_takeover_flows;
struct lb_takeover_message;

/* --- the daemon that drains ------------------------------------------------------------------- */

/*
 * <fd>: the connection to the other daemon; borrowed. <waiters>: that daemon takes clients that
 * wait in a queue (waiters.h); otherwise these get the slots of the flows that move. 0 or -ENOMEM.
 */
int lb_takeover_flows_new(struct lb_takeover_flows **ret, struct lb_service *s, int fd,
			  bool waiters);
/*
 * Hands over flows for about <ms> milliseconds. The next call looks at all flows again. True: more
 * may move at once, so none must be ended yet.
 */
bool lb_takeover_flows_step(struct lb_takeover_flows *f, unsigned int ms);
/* Call this while the workers still run. NULL inside is fine. */
void lb_takeover_flows_free(struct lb_takeover_flows **f);

/* --- the daemon that serves ------------------------------------------------------------------- */

/*
 * Takes the flow of a message FLOW or WAITER. Returns false when the flow is not taken, and goes on
 * in the other daemon.
 */
bool lb_takeover_flow_take(struct lb_service *s, struct lb_takeover_message *m);

#endif
