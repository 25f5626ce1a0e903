/* SPDX-License-Identifier: MIT */
/* What the program xdp_hook shares with the daemon (userspace/kernel/xdp/hook.h). */
#ifndef LB_XDP_HOOK_H
#define LB_XDP_HOOK_H

/* The pin of the hook's table. A daemon that does not find it replaces the hooks that it finds. */
#define LB_XDP_HOOK_TABLE "programs1"

/* In the order in which they see a frame. The next one runs after XDP_PASS. */
enum lb_xdp_user { LB_XDP_FORWARDING, LB_XDP_ADMISSION, LB_XDP_USERS_ };

/*
 * The table has a slot for each user, and one more. While there is only one program, that slot
 * has it too. The hook then jumps to it, and saves a call and a return for each frame.
 */
#define LB_XDP_HOOK_ONLY  LB_XDP_USERS_
#define LB_XDP_HOOK_SLOTS (LB_XDP_HOOK_ONLY + 1)

#endif
