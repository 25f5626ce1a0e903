/* SPDX-License-Identifier: MIT */
/*
 * The interfaces at which flows are forwarded at XDP. Attaches the hook to them, keeps their
 * structs in lb/xdp.h up to date but for their pairs, and knows what XDP would skip there. For one
 * thread.
 */
#ifndef LB_XDP_INTERFACES_H
#define LB_XDP_INTERFACES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <net/if.h>

struct lb_graft_table;
struct lb_xdp_ifaces;
struct lb_xdp_hook;
struct lb_xdp_program;

#define LB_XDP_WHY_MAX 128

/* An interface that tc_graft is attached to. Each reason can follow "as"; "": there is none. */
struct lb_xdp_interface {
	uint32_t ifindex;
	int number; /* its number; -1: it has none, and both reasons say why */
	char name[IF_NAMESIZE];
	char why_not_in[LB_XDP_WHY_MAX];  /* packets that arrive here are left to TC */
	char why_not_out[LB_XDP_WHY_MAX]; /* so are those that leave here */
	/* So are those that leave here and have arrived elsewhere. */
	char why_not_redirect[LB_XDP_WHY_MAX];
	/* So are those that arrive here and leave elsewhere. */
	char why_not_onward[LB_XDP_WHY_MAX];
	/*
	 * Changes when frames may fare differently than before, as after a new driver setting. No
	 * other interface has had the same value.
	 */
	uint32_t generation;
};

/* 0 or -errno. There are no interfaces before the first lb_xdp_ifaces_follow(). */
int lb_xdp_ifaces_open(struct lb_xdp_ifaces **ret, struct lb_xdp_program *program,
		       struct lb_xdp_hook *hook, const struct lb_graft_table *grafts);
/* The hook stays attached. Does nothing for NULL inside. */
void lb_xdp_ifaces_close(struct lb_xdp_ifaces **c);
/*
 * Reads the interfaces again. Call it after the LB_CHANGE_* in <subjects>, and with 0 once a second
 * for what the kernel does not report. True: lb_xdp_ifaces_list() has changed.
 */
bool lb_xdp_ifaces_follow(struct lb_xdp_ifaces *c, unsigned int subjects);
/* Returns their number. *ret is valid until the next lb_xdp_ifaces_follow(). */
size_t lb_xdp_ifaces_list(const struct lb_xdp_ifaces *c, const struct lb_xdp_interface **ret);

/*
 * Tells <fn> what speaks against XDP at each interface that tc_graft would get with the <count>
 * named <interfaces>. Attaches nothing, so a driver may still refuse the hook. 0 or -errno.
 */
int lb_xdp_ifaces_preview(char *const *interfaces, size_t count,
			  void (*fn)(void *arg, const struct lb_xdp_interface *i), void *arg);

#endif
