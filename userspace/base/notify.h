/* SPDX-License-Identifier: MIT */
/*
 * Reports the state of the daemon to the service manager, by systemd's notification protocol. The
 * manual page sd_notify(3) describes it for programs that do not use systemd's library. Nothing
 * happens unless NOTIFY_SOCKET is set. One thread at a time.
 */
#ifndef LB_BASE_NOTIFY_H
#define LB_BASE_NOTIFY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/*
 * Sends assignments, for example "READY=1\nSTATUS=text". Waits a second at most when the manager
 * does not keep up. 0, also when NOTIFY_SOCKET is not set, or -errno.
 */
int lb_notify(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/*
 * Sends the assignments <text> with copies of <count> descriptors, from 0 to LB_NOTIFY_FDS_MAX.
 * Returns 0; -ENOTCONN when NOTIFY_SOCKET is not set; or another -errno.
 */
int lb_notify_fds(const char *text, const int *fds, size_t count);
#define LB_NOTIFY_FDS_MAX  64u
#define LB_NOTIFY_TEXT_MAX 512
/* Waits until the manager has acted on all that was sent, for a second at most. */
void lb_notify_barrier(void);
/* Keeps a connection to the manager, for a time when this process may no longer use its path. */
void lb_notify_hold(void);

/* Whether a service manager has this process as its main process. Any thread. */
bool lb_notify_is_heard(void);
/* Makes <successor> the main process. Nothing is sent afterwards: the manager would refuse it. */
void lb_notify_pass_on(pid_t successor);
/* Makes the kernel kill this process when its parent ends. The above undoes it. Main thread. */
void lb_notify_die_with_parent(bool on);

/* For commands that the manager runs beside the daemon: its main process; 0: there is none. */
pid_t lb_notify_main_pid(void);

/* Interval, in microseconds, in which the manager expects WATCHDOG=1; 0: it expects none. */
uint64_t lb_notify_watchdog_us(void);

/* --- the manager's side ----------------------------------------------------------------------- */

struct lb_notification {
	pid_t sender;
	char text[LB_NOTIFY_TEXT_MAX];
	int fds[LB_NOTIFY_FDS_MAX]; /* owned */
	size_t fds_count;
};

/* Returns a socket that replaces the file at <path> and is open to our user alone, or -errno. */
int lb_notify_listen(const char *path);
/* Takes the next message from that socket. Returns 0, or -errno such as -EAGAIN. */
int lb_notify_receive(int fd, struct lb_notification *n);
/* Whether a process has its socket at <path>. */
bool lb_notify_is_bound(const char *path);

#endif
