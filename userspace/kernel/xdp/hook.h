/* SPDX-License-Identifier: MIT */
/*
 * Our program at XDP. The first attach and the last detach reset some cards for seconds. So only
 * the small program xdp_hook is attached, once. It calls the programs in a pinned table, and those
 * are exchanged without a word to the driver, and without CAP_SYS_ADMIN.
 *
 * With CAP_SYS_ADMIN, so during a start as root, libxdp attaches the hook beside other programs.
 * Otherwise the hook takes an interface that has no program, by a BPF link. The link is pinned
 * beside the table; without pins it ends with the daemon.
 *
 * The programs in the table are of SEC("xdp"), not "xdp.frags": the kernel wants them to agree with
 * the hook, which libxdp loads without that flag (kernel/bpf/core.c, bpf_prog_map_compatible).
 *
 * The main thread opens and closes. Any thread that may open files may call the other functions.
 */
#ifndef LB_KERNEL_XDP_HOOK_H
#define LB_KERNEL_XDP_HOOK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/xdp_hook.h>

struct lb_xdp_hook;

struct lb_xdp_hook_opts {
	const char *instance; /* NULL: the default */
	bool takeover;        /* another daemon of this instance still serves: detach nothing */
	/* The next daemon runs as another instance, so links end with this one, and make way. */
	bool shares;
};

/* Loads and pins nothing before the first use. 0 or -errno. */
int lb_xdp_hook_open(struct lb_xdp_hook **ret, const struct lb_xdp_hook_opts *opts);
/* Takes our programs out of the table. The hook stays attached. Does nothing for NULL inside. */
void lb_xdp_hook_close(struct lb_xdp_hook **h);

/*
 * Makes sure that the hook is at <ifindex>: in the driver, or with <generic> in the general receive
 * path. 0, or -errno with a <why> that can follow "as" in a sentence.
 *
 * A repeated call costs one netlink request. A failed attach is tried again when the interface has
 * another program or MTU. A hook that someone has removed stays away until lb_xdp_hook_retry().
 */
int lb_xdp_hook_attach(struct lb_xdp_hook *h, uint32_t ifindex, bool generic, char *why,
		       size_t size);
/* Whether the hook is at <ifindex> already, perhaps from an earlier daemon. */
bool lb_xdp_hook_is_at(struct lb_xdp_hook *h, uint32_t ifindex);
/* Call it when an interface has left: it loses our link, and its index may get the hook anew. */
void lb_xdp_hook_forget_gone(struct lb_xdp_hook *h);
/* Lets lb_xdp_hook_attach() try once more wherever the hook is missing. */
void lb_xdp_hook_retry(struct lb_xdp_hook *h);
/*
 * Makes <prog_fd> the program of <user> at all interfaces. -1 takes our program out, but not one
 * that the next daemon has set meanwhile. 0 or -errno.
 */
int lb_xdp_hook_set(struct lb_xdp_hook *h, enum lb_xdp_user user, int prog_fd);
/* Puts our programs into the table again, when the daemon that was to take over has failed. */
void lb_xdp_hook_reclaim(struct lb_xdp_hook *h);

/*
 * Ends the start, while its privileges are there. Unless this is a takeover, it removes what
 * earlier daemons have left: their programs, and the hook wherever lb_xdp_hook_attach() has not
 * asked for it. The hook also stays at the interfaces that <keeps> (may be NULL) selects by name.
 */
void lb_xdp_hook_end_start(struct lb_xdp_hook *h, bool (*keeps)(const void *arg, const char *name),
			   const void *arg);
/*
 * Removes the hook from <member>, and lets lb_xdp_hook_attach() try again at its <bond>. Returns
 * the number of hooks removed, or -errno; -EPERM: that takes CAP_SYS_ADMIN.
 */
int lb_xdp_hook_make_way(struct lb_xdp_hook *h, uint32_t member, uint32_t bond);
/* `--unload`: removes the hook of <instance> and its pins, and prints them. 0 or -errno. */
int lb_xdp_hook_unload(const char *instance);

#endif
