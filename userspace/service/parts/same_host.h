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

/*
 * Brings same_host_bypass into service for the rules that ask for it, and sets rule->same_host.
 * Returns NULL when no rule asks for it, or when the kernel cannot do it: then the log says why,
 * and connections within this host go through TCP. The caller closes the result. To be called
 * before the listeners are opened.
 */
struct lb_same_host *lb_same_host_apply(struct lb_rule *rules, size_t count,
					const struct lb_flow_limits *limits, const char *instance);

/* Whether connections to any address of the rule may be bypassed. */
bool lb_same_host_covers_rule(struct lb_same_host *h, const struct lb_rule_config *config);

/*
 * Brings same_host_bypass into force as the rules are after a reload, for new connections. Opens
 * the kernel's part when a rule is the first to ask for it. Call lb_same_host_settle() next.
 */
void lb_same_host_follow(struct lb_service *s);
/*
 * Flows of rules that bypass TCP no longer may use all forwarding paths again, once no connection
 * from before can wait in a backlog. Closes the kernel's part when no rule needs it any more.
 * Returns true when that time has yet to come: then call this again soon.
 */
bool lb_same_host_settle(struct lb_service *s);

#endif
