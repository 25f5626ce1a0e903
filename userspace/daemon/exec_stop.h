/* SPDX-License-Identifier: MIT */
/* `layer4-lb --exec-stop`, the command that systemd runs at a stop or restart: see restart.h. */
#ifndef LB_DAEMON_EXEC_STOP_H
#define LB_DAEMON_EXEC_STOP_H

/*
 * Stops the process that MAINPID names, and waits for its end. If that is a daemon without a
 * supervisor, a restart first starts a stand-in, which takes over from it. Returns 0, also without
 * MAINPID, or -errno after a message.
 */
int lb_exec_stop(void);

#endif
