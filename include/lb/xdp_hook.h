/* SPDX-License-Identifier: MIT */
/* What the program xdp_hook shares with the daemon (userspace/kernel/xdp/hook.h). */
#ifndef LB_XDP_HOOK_H
#define LB_XDP_HOOK_H

/* The pin of the hook's table. A daemon that does not find it replaces the hooks that it finds. */
#define LB_XDP_HOOK_TABLE "programs1"

/* In the order in which they see a frame. The next one runs after XDP_PASS. */
enum lb_xdp_user { LB_XDP_FORWARDING, LB_XDP_ADMISSION, LB_XDP_USERS_ };

#endif
