/* SPDX-License-Identifier: MIT */
/*
 * Decides which rules' flows may bypass TCP between two sockets of this host (same_host_bypass),
 * and whether the kernel's part is needed for that. Main thread.
 */
#ifndef LB_SERVICE_PARTS_SAME_HOST_H
#define LB_SERVICE_PARTS_SAME_HOST_H

#include "kernel/same_host/same_host.h"
#include "tcp/session/session.h"

struct lb_service;

/* Whether connections to any address of the rule may be bypassed. */
bool lb_same_host_covers_rule(struct lb_same_host *h, const struct lb_rule_config *config);

/*
 * Flows of rules that bypass TCP no longer may use all forwarding paths again, once no connection
 * from before can wait in a backlog. Closes the kernel's part when no rule needs it any more.
 * Returns true when that time has yet to come: then call this again soon.
 */
bool lb_same_host_settle(struct lb_service *s);

#endif
