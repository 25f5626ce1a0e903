/* SPDX-License-Identifier: MIT */
/*
 * Repeats a request at the old daemons that keep flows by timeouts.upgrade_drain_ms. A ban goes to
 * the other old daemons too.
 */
#ifndef LB_TOOLS_LBCTL_OLDER_H
#define LB_TOOLS_LBCTL_OLDER_H

#include <jansson.h>

#include "tools/common/ask.h"

/*
 * Sends <ask> to the old daemons beside the socket <path>, if <command> shows or ends flows.
 * Returns an array of their good replies, each with its "pid"; NULL: there is none.
 */
json_t *lb_older_ask(const char *path, const char *command, const struct lb_ask *ask);
/*
 * The same for any request, and also for the old daemons that end soon. A caller that repeats the
 * request itself gives <unanswered>, which is set if a daemon is there but does not answer now.
 */
json_t *lb_older_ask_every(const char *path, const struct lb_ask *ask, bool *unanswered);

#endif
