/* SPDX-License-Identifier: MIT */
/*
 * The tcx links that hold the graft program at its interfaces (kernel/tcx.h). Each link is pinned.
 * So the program stays attached when the daemon is killed, and the next daemon replaces the program
 * in one step:
 *
 *	layer4-lb/links/<ABI>-<ifindex>
 *
 * The pins have a folder of their own, because there may be thousands, and because a daemon of a
 * version without links then does not come across them. One thread at a time.
 */
#ifndef LB_KERNEL_GRAFT_TCX_H
#define LB_KERNEL_GRAFT_TCX_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "kernel/graft/pin.h"

struct lb_graft_tcx;

/* 0 or -ENOMEM. <pin> must live as long as *ret. */
int lb_graft_tcx_open(struct lb_graft_tcx **ret, const struct lb_graft_pin *pin);
/* Detaches the program from every interface, unless <keep>. NULL is fine. */
void lb_graft_tcx_close(struct lb_graft_tcx **x, bool keep);

/* Whether <ifindex> has a link of this daemon, or of an earlier daemon of the same version. */
bool lb_graft_tcx_has(struct lb_graft_tcx *x, uint32_t ifindex);
/*
 * Puts program <prog_fd> into the link at <ifindex>, or makes a link when there is none. 0;
 * -EOPNOTSUPP: this kernel has no tcx; -errno.
 */
int lb_graft_tcx_attach(struct lb_graft_tcx *x, uint32_t ifindex, int prog_fd);
/*
 * False: the link ends with the daemon although the tables stay. That is so when the pins' file
 * system ends with the daemon, or when the pin cannot be made. The next lb_graft_tcx_attach() then
 * tries again.
 */
bool lb_graft_tcx_lasts(struct lb_graft_tcx *x, uint32_t ifindex);
void lb_graft_tcx_detach(struct lb_graft_tcx *x, uint32_t ifindex);
/* Closes the links whose interfaces were removed, and removes their pins. */
void lb_graft_tcx_forget_gone(struct lb_graft_tcx *x);

/*
 * Removes the links of daemons of version <abi>, or of any version when <abi> is 0. Calls <removed>
 * (may be NULL) for each. 0 or the first -errno.
 */
int lb_graft_tcx_sweep(const struct lb_graft_pin *pin, uint32_t abi,
		       void (*removed)(const char *ifname));

#endif
