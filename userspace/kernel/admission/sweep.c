/* SPDX-License-Identifier: MIT */
/*
 * admit_sweep: detaches admission programs whose daemon has ended, at a start and at `--unload`. At
 * XDP these are programs of older versions, which attached them without the hook. It must never
 * touch the programs of a running daemon, or programs of others.
 */
#include <errno.h>
#include <stdio.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "kernel/admission/handle.h"
#include "kernel/libbpf_log.h"
#include "kernel/pin.h"
#include "kernel/tcx.h"
#include "kernel/xdp/dispatcher.h"

struct sweep {
	uint32_t instance;
	bool dead_too;
	void (*removed)(const char *interface, const char *program);
};

/* Whether this sweep may detach program <fd>. */
static bool sweep_is_ours(const void *sweep, int fd)
{
	const struct sweep *s = sweep;
	struct lb_admit_meta meta;

	return lb_xdp_read_map(fd, LB_ADMIT_META, &meta, sizeof(meta)) &&
	       (meta.instance == s->instance || (s->dead_too && meta.lease_ns < lb_clock_ns()));
}

/* Detaches our TC programs from <ifindex>. Returns their number, or -errno. */
static int sweep_tc(const struct sweep *s, uint32_t ifindex)
{
	struct lb_tc_search all = {.program = LB_ADMIT_TC_PROGRAM, .priority = LB_ADMIT_PRIORITY};
	int r = lb_tc_search(ifindex, &all), n = 0;

	for (size_t i = 0; i < all.count && !r; i++) {
		LB_AUTO_CLOSE int fd = bpf_prog_get_fd_by_id(
			lb_tc_program_id(ifindex, all.priority, all.found[i]));

		/* `--unload` without CAP_SYS_ADMIN cannot open it, and goes by the handle. */
		if (!(!s->dead_too && all.found[i] == s->instance) && !sweep_is_ours(s, fd))
			continue;
		r = lb_tc_detach(ifindex, all.priority, all.found[i]);
		n += !r;
	}
	return r ? r : n;
}

static int sweep_one(void *sweep, const struct lb_netlink_iface *i)
{
	const struct sweep *s = sweep;
	int tc, xdp;

	lb_libbpf_log_quiet(true);
	tc = sweep_tc(s, i->ifindex);
	lb_libbpf_log_quiet(false);
	xdp = lb_xdp_dispatcher_detach(i->ifindex, sweep_is_ours, s);
	if (xdp > 0 && s->removed)
		s->removed(i->name, LB_ADMIT_XDP_PROGRAM);
	if (tc > 0 && s->removed)
		s->removed(i->name, LB_ADMIT_TC_PROGRAM);
	return xdp < 0 ? xdp : tc < 0 ? tc : 0;
}

int lb_admit_sweep(uint32_t instance, bool dead_too,
		   void (*removed)(const char *interface, const char *program))
{
	return lb_links_sweep(sweep_one, &(struct sweep){instance, dead_too, removed});
}

static void sweep_report(const char *interface, const char *program)
{
	printf("removed %s from %s\n", program, interface);
}

int lb_admit_unload(const char *instance)
{
	char name[LB_PIN_NAME_MAX];

	if (lb_pin_name(instance, name))
		return -EINVAL;
	return lb_admit_sweep(lb_links_handle(name, LB_ADMIT_ABI), false, sweep_report);
}
