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
#include "kernel/xdp/dispatcher.h"

struct sweep {
	uint32_t instance;
	bool dead_too;
};

/* Whether this sweep may detach program <fd>. */
static bool sweep_is_ours(const void *sweep, int fd)
{
	const struct sweep *s = sweep;
	struct lb_admit_meta meta;

	return lb_xdp_read_map(fd, LB_ADMIT_META, &meta, sizeof(meta)) &&
	       (meta.instance == s->instance || (s->dead_too && meta.lease_ns < lb_clock_ns()));
}

static bool sweep_selects_filter(void *sweep, const struct lb_netlink_filter *f)
{
	LB_AUTO_CLOSE int fd = bpf_prog_get_fd_by_id(f->program_id);
	const struct sweep *s = sweep;

	/* `--unload` without CAP_SYS_ADMIN cannot open it, and goes by the handle. */
	return (!s->dead_too && f->handle == s->instance) || sweep_is_ours(s, fd);
}

static void sweep_print_filter(const char *ifname, uint32_t handle)
{
	printf("removed " LB_ADMIT_TC_PROGRAM " from %s\n", ifname);
}

static int sweep_xdp(void *sweep, const struct lb_netlink_iface *i)
{
	const struct sweep *s = sweep;
	int r = lb_xdp_dispatcher_detach(i->ifindex, sweep_is_ours, s);

	if (r > 0 && !s->dead_too)
		printf("removed " LB_ADMIT_XDP_PROGRAM " from %s\n", i->name);
	return r < 0 ? r : 0;
}

int lb_admit_sweep(uint32_t instance, bool dead_too)
{
	struct sweep s = {instance, dead_too};
	const struct lb_attach_filters filters = {.ignored = ~0u,
						  .selects = sweep_selects_filter,
						  .arg = &s,
						  .removed = dead_too ? NULL : sweep_print_filter};
	int tc;

	lb_libbpf_log_quiet(true);
	tc = lb_attach_sweep(LB_ATTACH_ADMISSION, filters);
	lb_libbpf_log_quiet(false);
	return lb_links_sweep(sweep_xdp, &s) ?: tc;
}

int lb_admit_unload(const char *instance)
{
	char name[LB_PIN_NAME_MAX];

	if (lb_pin_name(instance, name))
		return -EINVAL;
	return lb_admit_sweep(lb_attach_handle(LB_ATTACH_ADMISSION, name), false);
}
