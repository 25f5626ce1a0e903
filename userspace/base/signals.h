/* SPDX-License-Identifier: MIT */
/* Signals that have come while the main thread was busy. */
#ifndef LB_BASE_SIGNALS_H
#define LB_BASE_SIGNALS_H

#include <signal.h>
#include <stdbool.h>

static inline bool lb_stop_is_pending(void)
{
	sigset_t set;

	return !sigpending(&set) && (sigismember(&set, SIGTERM) || sigismember(&set, SIGINT) ||
				     sigismember(&set, SIGUSR2));
}

#endif
