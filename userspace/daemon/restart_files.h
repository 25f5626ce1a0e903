/* SPDX-License-Identifier: MIT */
/*
 * What the unit's commands, the supervisor and the daemons tell each other across a restart or a
 * crash. The files are in RUNTIME_DIRECTORY, which systemd keeps until the service is stopped.
 */
#ifndef LB_DAEMON_RESTART_FILES_H
#define LB_DAEMON_RESTART_FILES_H

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>

/* A folder that ExecStop= makes: this stop is part of a restart. */
#define LB_RESTART_COMING "restart"
/* A folder that ExecStopPost= makes or touches at each failure, until a daemon serves again. */
#define LB_RESTART_FAILED "failed"
/* Why the last attempt to replace a stand-in has failed. */
#define LB_RESTART_CAUSE "cause"
/* The process ID of the daemon that has served last. */
#define LB_RESTART_PID "pid"
/* The supervisor's socket for notifications. */
#define LB_RESTART_SOCKET "supervisor.sock"

/* False: there is no RUNTIME_DIRECTORY. The other functions then find nothing and do nothing. */
bool lb_restart_file_path(const char *name, char path[PATH_MAX]);
/* Returns when the file was last changed, in seconds since 1970; 0: it does not exist. */
long lb_restart_file_time(const char *name);
bool lb_restart_file_read(const char *name, char *text, size_t size);
void lb_restart_file_write(const char *name, const char *text);
void lb_restart_file_remove(const char *name);

#endif
