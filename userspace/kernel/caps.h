/* SPDX-License-Identifier: MIT */
/* The capabilities of the daemon: which it uses, keeps and passes on. */
#ifndef LB_KERNEL_CAPS_H
#define LB_KERNEL_CAPS_H

#include <stdbool.h>

/*
 * Makes the capabilities effective that are permitted and that lb_caps_drop() keeps.
 * The file capabilities of the program may be permitted but not effective (capabilities(7)), so
 * that a container with fewer capabilities can start the program at all. The main thread calls this
 * before anything else.
 */
void lb_caps_raise(void);
/*
 * Keeps those of CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON and CAP_NET_BIND_SERVICE that the process has,
 * drops all others from every set, the bounding set included, and sets no_new_privs. Call it in the
 * main thread before other threads exist (capabilities are per thread). 0 or -errno.
 *
 * CAP_SYS_ADMIN stays only where it stands in for CAP_BPF or CAP_PERFMON, as under Docker 20.10.
 */
int lb_caps_drop(void);
/* For a process that needs no capability. */
void lb_caps_drop_all(void);
/*
 * While this is on, programs that the calling thread starts have the capabilities that
 * lb_caps_drop() has kept (ambient capabilities). Without it only root's programs have
 * them, because no_new_privs makes the kernel ignore file capabilities.
 */
void lb_caps_pass_on(bool on);

/*
 * Tries what this process can read without the right to bypass file permissions, which
 * lb_caps_drop() drops. The first function suspends this right of the calling thread
 * and returns what the second one needs to bring it back. 0: the thread does not have it.
 */
unsigned int lb_caps_suspend_file_rights(void);
void lb_caps_resume_file_rights(unsigned int suspended);

#endif
