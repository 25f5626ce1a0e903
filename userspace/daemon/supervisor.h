/* SPDX-License-Identifier: MIT */
/*
 * The supervisor is the main process of a systemd service, and the daemon is its child. systemd
 * ends its main process before it starts the next one. With a supervisor in that role, the daemon
 * can serve on through a restart (restart.h).
 *
 *   systemd <-- notifications, exit status -- supervisor <-- notifications -- daemon
 *           -- signals --------------------->            -- signals ------->
 *
 * To the daemon it looks like systemd, so earlier versions run below it too. It follows MAINPID= to
 * the daemon that an upgrade has started. If it is killed, the kernel kills the daemon.
 */
#ifndef LB_DAEMON_SUPERVISOR_H
#define LB_DAEMON_SUPERVISOR_H

#include <stdbool.h>
#include <sys/types.h>

struct lb_supervisor_opts {
	char *const *argv;
	const char *instance;
	bool takeover; /* a daemon without a supervisor has started this process for an upgrade */
};

/*
 * Forks the daemon if NOTIFY_SOCKET and RUNTIME_DIRECTORY are set, and there is no supervisor yet.
 * Call it before any thread is started. Returns -1 in the process that is to be the daemon. In the
 * supervisor it returns the exit code, when the daemon has ended or stands in.
 */
int lb_supervisor_run(const struct lb_supervisor_opts *opts);

/* Whether <pid> is a supervisor. */
bool lb_supervisor_is(pid_t pid);

/* --- for the daemon --------------------------------------------------------------------------- */

/* Whether the notifications of this daemon go to a supervisor, whenever one runs. */
bool lb_supervisor_is_used(void);
bool lb_supervisor_is_running(void);
/* After an upgrade: lets the supervisor execute <binary> too, so that no old code stays in use. */
void lb_supervisor_upgrade(const char *binary);
/* Lets the supervisor end, while this daemon goes on. */
void lb_supervisor_dismiss(void);

#endif
