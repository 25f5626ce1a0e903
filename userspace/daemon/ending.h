/* SPDX-License-Identifier: MIT */
/* The main thread after a signal to stop, or after another daemon has taken over. */
#ifndef LB_DAEMON_ENDING_H
#define LB_DAEMON_ENDING_H

#include "daemon/run.h"

/* Drains the service and frees it. Returns true when no flow was cut. */
bool lb_run_stop(struct lb_run *r);

#endif
