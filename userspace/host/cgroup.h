/* SPDX-License-Identifier: MIT */
/* The control group of this process. Any thread but a worker. */
#ifndef LB_HOST_CGROUP_H
#define LB_HOST_CGROUP_H

#include <stdint.h>

/* Opens its folder in the hierarchy of version 2. Returns the descriptor, or -errno. */
int lb_cgroup_open(void);
/* The cores that its CPU quota and those of its parents allow, rounded up; UINT32_MAX: all. */
uint32_t lb_cgroup_cores(void);

#endif
