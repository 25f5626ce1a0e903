/* SPDX-License-Identifier: MIT */
/* The BPF programs of a control group, of which the kernel reports no change. */
#ifndef LB_KERNEL_CGROUP_PROGRAMS_H
#define LB_KERNEL_CGROUP_PROGRAMS_H

#include <stdbool.h>

/*
 * Whether a program may refuse or redirect the connections of the group whose folder is <fd>, as
 * systemd's IPAddressDeny= does. False if <fd> is negative. Needs CAP_NET_ADMIN.
 */
bool lb_cgroup_programs_see_connections(int fd);

#endif
