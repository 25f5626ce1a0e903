/* SPDX-License-Identifier: MIT */
/*
 * The two TC filters that hold the steering programs at an interface. They are classic filters on
 * every kernel: these run behind all tcx programs, and stay when the daemon is killed. <handle> is
 * from lb_links_handle().
 */
#ifndef LB_KERNEL_STEER_FILTERS_H
#define LB_KERNEL_STEER_FILTERS_H

#include <stdbool.h>
#include <stdint.h>

enum lb_steer_direction { LB_STEER_IN, LB_STEER_OUT, LB_STEER_DIRECTIONS };

/* Attaches or replaces both programs. 0 or -errno. */
int lb_steer_filters_attach(uint32_t ifindex, uint32_t handle,
			    const int prog_fd[LB_STEER_DIRECTIONS]);
/* Returns how many of the filters are there. */
unsigned int lb_steer_filters_count(uint32_t ifindex, uint32_t handle);
/* Returns how many filters it has removed, or -errno. */
int lb_steer_filters_detach(uint32_t ifindex, uint32_t handle);

#endif
