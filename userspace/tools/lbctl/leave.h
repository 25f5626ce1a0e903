/* SPDX-License-Identifier: MIT */
/*
 * `lbctl leave` waits for the daemon, and prints its progress. Each question has its own
 * connection, so the wait outlasts an upgrade.
 */
#ifndef LB_TOOLS_LBCTL_LEAVE_H
#define LB_TOOLS_LBCTL_LEAVE_H

#include "tools/lbctl/call.h"

/* Follows the leave that the daemon at <path> has begun with <reply>, which this takes over. */
enum lb_ctl_exit lb_leave_await(const struct lb_call *c, const char *path, json_t *reply);

#endif
