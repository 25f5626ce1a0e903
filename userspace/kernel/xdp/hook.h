/* SPDX-License-Identifier: MIT */
/*
 * Our place at XDP. The first attach and the last detach reset some cards for seconds. So only the
 * small program xdp_hook is attached, once. It calls the programs in a pinned table, and those are
 * exchanged without a word to the driver, and without CAP_SYS_ADMIN.
 *
 * The main thread opens and closes. Any thread may call the other functions.
 */
#ifndef LB_KERNEL_XDP_HOOK_H
#define LB_KERNEL_XDP_HOOK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct lb_xdp_hook;

/* In the order in which they see a frame. The next one runs after XDP_PASS. */
enum lb_xdp_user { LB_XDP_FORWARDING, LB_XDP_ADMISSION, LB_XDP_USERS_ };

/*
 * Makes sure that the hook is at <ifindex>: in the driver, or with <generic> in the general receive
 * path. 0, or -errno with a <why> that can follow "as" in a sentence.
 */
int lb_xdp_hook_attach(struct lb_xdp_hook *h, uint32_t ifindex, bool generic, char *why,
		       size_t size);
/* Makes <prog_fd> the program of <user> at all interfaces; -1: none. 0 or -errno. */
int lb_xdp_hook_set(struct lb_xdp_hook *h, enum lb_xdp_user user, int prog_fd);

#endif
