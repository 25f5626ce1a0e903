/* SPDX-License-Identifier: MIT */
/*
 * Tells whether any daemon of an instance uses the steering programs. After upgrades, several
 * daemons may still have sessions, and they end in any order. Each of them holds one of a few names
 * of abstract sockets. Such a name belongs to the network namespace, as the filters do, and ends
 * with its process.
 */
#ifndef LB_KERNEL_STEER_USERS_H
#define LB_KERNEL_STEER_USERS_H

#include <stdbool.h>

/* Number of daemons of one instance that can be users at the same time. */
#define LB_STEER_USERS_MAX 256u

/*
 * Makes the caller a user, until it closes the descriptor that is returned. <name> is from
 * lb_pin_name(). -EADDRINUSE: all names are taken; or another -errno.
 */
int lb_steer_users_join(const char *name);
/* True also when that cannot be found out. */
bool lb_steer_users_exist(const char *name);

#endif
