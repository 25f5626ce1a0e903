/* SPDX-License-Identifier: MIT */
/*
 * A restart by systemd, which starts the next daemon only when the old one has ended. A third
 * daemon, the stand-in, serves in between:
 *
 *   old main process --takeover--> stand-in --takeover--> new main process
 *                      ExecStop=              ExecStart=
 *
 * Where no stand-in can take over, the old daemon drains. systemd then stores the listening sockets
 * (FileDescriptorStoreMax= in systemd.service(5)), so that clients wait instead of being refused.
 * Main thread.
 */
#ifndef LB_DAEMON_RESTART_H
#define LB_DAEMON_RESTART_H

#include <signal.h>
#include <stdbool.h>

struct lb_service;

/* RestartKillSignal= of the unit. */
#define LB_RESTART_SIGNAL SIGRTMIN

/*
 * Whether this daemon is being stopped for a restart. Only the service manager knows: the unit's
 * ExecStop= makes the folder `restart` in RUNTIME_DIRECTORY.
 */
bool lb_restart_is_coming(void);
/*
 * Call this at LB_RESTART_SIGNAL. systemd skips ExecStop= while the service starts or reloads, so
 * this starts these commands. False: they have failed already, and the daemon has to stop.
 */
bool lb_restart_begin(const struct lb_service *s);
/* Gives all listening sockets of <s> to systemd. Call this before the workers close them. */
void lb_restart_keep_listeners(struct lb_service *s);
/* Call this when the daemon serves. Removes that folder, and the sockets from systemd's store. */
void lb_restart_end(void);

#endif
