/* SPDX-License-Identifier: MIT */
/*
 * Serves the service manager's watchdog (systemd: WatchdogSec=). The daemon sends it messages while
 * every worker's event loop runs. When no message comes, the service manager restarts the daemon.
 * Main thread only: a main thread that hangs sends no message either. During long work, such as a
 * reload, it sends them as long as the work reports progress (base/progress.h).
 */
#ifndef LB_DAEMON_WATCHDOG_H
#define LB_DAEMON_WATCHDOG_H

#include <stdbool.h>
#include <stdint.h>

struct lb_service;

struct lb_watchdog {
	struct lb_service *service; /* that of the last look */
	uint64_t every_ms; /* interval of the messages; 0: the service manager asks for none */
	uint64_t due_ms;
	bool silent; /* a worker has not answered, and the log says so */
};

/* Reads from the environment whether the service manager asks for messages, and how often. */
void lb_watchdog_init(struct lb_watchdog *w);
/*
 * Sends a message if one is due. Returns in how many ms to call this again; -1: never. <now_ms>:
 * lb_clock_ms(). From now on lb_progress() looks too, so <w> and <s> must outlive all such work.
 */
int lb_watchdog_look(struct lb_watchdog *w, struct lb_service *s, uint64_t now_ms);

#endif
