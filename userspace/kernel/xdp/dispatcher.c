/* SPDX-License-Identifier: MIT */
/* See dispatcher.h. This file must never touch a program that the caller has not selected. */
#include "kernel/xdp/dispatcher.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <bpf/bpf.h>
#include <xdp/libxdp.h>

#include "base/cleanup.h"
#include "host/link_xdp.h"
#include "kernel/libbpf_log.h"
#include "kernel/map_types.h"
#include "kernel/pin.h"

#define PROGRAMS_MAX 10u /* in one dispatcher */
#define MAPS_MAX     16u

bool lb_xdp_dispatcher_is_allowed(void)
{
	uint32_t id;

	return bpf_prog_get_next_id(0, &id) != -EPERM;
}

int lb_xdp_dispatcher_attach(uint32_t ifindex, bool generic, int fd)
{
	struct xdp_program *p;
	int r;

	lb_libbpf_log_quiet(true);
	p = xdp_program__from_fd(fd);
	r = (int)libxdp_get_error(p);
	if (!r) {
		r = xdp_program__attach(p, (int)ifindex, generic ? XDP_MODE_SKB : XDP_MODE_NATIVE,
					0);
		xdp_program__close(p);
	}
	lb_libbpf_log_quiet(false);
	return r;
}

static int dispatcher_detach(uint32_t ifindex, lb_xdp_matches_fn *matches, const void *arg)
{
	struct xdp_multiprog *all = xdp_multiprog__get_from_ifindex((int)ifindex);
	struct xdp_program *found[PROGRAMS_MAX], *p = NULL;
	int r = (int)libxdp_get_error(all);
	size_t count = 0;

	if (r || !all)
		return r == -ENOENT ? 0 : r;
	if (xdp_multiprog__is_legacy(all)) {
		p = xdp_multiprog__main_prog(all);
		if (p && matches(arg, xdp_program__fd(p)))
			found[count++] = p;
	} else {
		while (count < PROGRAMS_MAX && (p = xdp_multiprog__next_prog(p, all)))
			if (matches(arg, xdp_program__fd(p)))
				found[count++] = p;
	}
	if (count)
		r = xdp_program__detach_multi(found, count, (int)ifindex,
					      xdp_multiprog__attach_mode(all), 0);
	xdp_multiprog__close(all);
	return r ? r : (int)count;
}

int lb_xdp_dispatcher_detach(uint32_t ifindex, lb_xdp_matches_fn *matches, const void *arg)
{
	struct lb_link_xdp now;
	int r = lb_link_xdp_read(ifindex, &now);
	LB_AUTO_CLOSE int fd = r || !now.program ? -1 : bpf_prog_get_fd_by_id(now.program);

	/* libxdp 1.3 keeps open whatever program it looks at, so it sees only those of ours. */
	if (fd < 0 ||
	    !(matches(arg, fd) || lb_xdp_dispatcher_runs(ifindex, now.program, matches, arg)))
		return 0;
	lb_libbpf_log_quiet(true);
	r = dispatcher_detach(ifindex, matches, arg);
	lb_libbpf_log_quiet(false);
	return r;
}

/* The names of the pins are part of libxdp's protocol (lib/libxdp/protocol.org in xdp-tools). */
bool lb_xdp_dispatcher_runs(uint32_t ifindex, uint32_t id, lb_xdp_matches_fn *matches,
			    const void *arg)
{
	const char *root = secure_getenv("LIBXDP_BPFFS");

	for (uint32_t i = 0; i < PROGRAMS_MAX; i++) {
		LB_AUTO_CLOSE int fd = -1;
		char path[PATH_MAX];

		snprintf(path, sizeof(path), "%s/xdp/dispatch-%u-%u/prog%u-prog",
			 root ? root : LB_PIN_ROOT, ifindex, id, i);
		fd = bpf_obj_get(path);
		if (fd < 0)
			return false;
		if (matches(arg, fd))
			return true;
	}
	return false;
}

/* Returns the number of ids. */
static uint32_t dispatcher_maps_of(int fd, uint32_t ret[MAPS_MAX])
{
	struct bpf_prog_info info = {.nr_map_ids = MAPS_MAX, .map_ids = (uintptr_t)ret};
	__u32 len = sizeof(info);

	if (bpf_obj_get_info_by_fd(fd, &info, &len))
		return 0;
	return info.nr_map_ids < MAPS_MAX ? info.nr_map_ids : MAPS_MAX;
}

bool lb_xdp_uses_map(int fd, uint32_t map_id)
{
	uint32_t maps[MAPS_MAX] = {};

	for (uint32_t i = dispatcher_maps_of(fd, maps); i--;)
		if (maps[i] == map_id)
			return true;
	return false;
}

bool lb_xdp_read_map(int fd, const char *name, void *ret, size_t size)
{
	uint32_t maps[MAPS_MAX] = {};
	const uint32_t zero = 0;

	for (uint32_t i = dispatcher_maps_of(fd, maps); i--;) {
		LB_AUTO_CLOSE int map = bpf_map_get_fd_by_id(maps[i]);
		const struct bpf_map_info info = lb_map_info(map);

		if (!strcmp(info.name, name) && info.type == BPF_MAP_TYPE_ARRAY &&
		    info.value_size == size)
			return !bpf_map_lookup_elem(map, &zero, ret);
	}
	return false;
}
