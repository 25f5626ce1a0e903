/* SPDX-License-Identifier: MIT */
/*
 * libxdp's dispatcher, which lets several XDP programs share an interface. libxdp opens programs by
 * their ids, which needs CAP_SYS_ADMIN (kernel/bpf/syscall.c, bpf_prog_get_fd_by_id).
 */
#ifndef LB_KERNEL_XDP_DISPATCHER_H
#define LB_KERNEL_XDP_DISPATCHER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Selects programs. <fd> is open only during the call. */
typedef bool lb_xdp_matches_fn(const void *arg, int fd);

/* Whether this thread has the right to attach and detach. */
bool lb_xdp_dispatcher_is_allowed(void);
/* Adds the loaded extension program <fd> to the programs at <ifindex>. 0 or -errno. */
int lb_xdp_dispatcher_attach(uint32_t ifindex, bool generic, int fd);
/*
 * Detaches the programs at <ifindex> that <matches> selects, also one that is there without a
 * dispatcher. Returns their number, or -errno. Without the right it finds none.
 */
int lb_xdp_dispatcher_detach(uint32_t ifindex, lb_xdp_matches_fn *matches, const void *arg);
/*
 * Whether program <id> at <ifindex> is a dispatcher that runs a program that <matches> selects.
 * This reads libxdp's pins, and needs no CAP_SYS_ADMIN.
 */
bool lb_xdp_dispatcher_runs(uint32_t ifindex, uint32_t id, lb_xdp_matches_fn *matches,
			    const void *arg);

/* --- for the functions that select ------------------------------------------------------------ */

/* Whether program <fd> uses the map <map_id>. */
bool lb_xdp_uses_map(int fd, uint32_t map_id);
/*
 * Reads the first value, of <size> bytes, in the map <name> of program <fd>. False: there is no
 * such map. Needs CAP_SYS_ADMIN.
 */
bool lb_xdp_read_map(int fd, const char *name, void *ret, size_t size);

#endif
