/* SPDX-License-Identifier: MIT */
/*
 * See leftover.h. Only pinned programs take SYNs: the kernel empties an array of programs when its
 * last descriptor or pin goes (prog_array_map_clear_deferred). This code must never detach a
 * program, because open flows depend on it.
 */
#include "kernel/graft/leftover.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <bpf/bpf.h>

#include <lb/nat.h>
#include <lb/udp_offload.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "kernel/graft/home.h"
#include "kernel/tcx.h"

/* LOOPBACK_IFINDEX (include/net/flow.h): the same in every network namespace. */
#define LOOPBACK 1u

/* --- signs ------------------------------------------------------------------------------------ */

/*
 * Whether a graft program is loaded anywhere on this host. Asking bpf(2) for the name of a program
 * needs CAP_SYS_ADMIN, but every user can read the symbols of compiled programs.
 */
static bool leftover_is_loaded(void)
{
	LB_AUTO_FCLOSE FILE *f = fopen("/proc/kallsyms", "re");
	char line[640];

	while (f && fgets(line, sizeof(line), f))
		if (strstr(line, "_" LB_GRAFT_PROGRAM "\t[bpf]"))
			return true;
	return false;
}

/* Whether the loopback interface has more tcx programs than other instances account for. */
static bool leftover_has_link(const struct lb_graft_pin *pin)
{
	struct lb_tcx_programs programs;
	int r = lb_tcx_programs(LOOPBACK, &programs);

	/* Without CAP_NET_ADMIN the only sign is the directory, which a clean end removes. */
	if (r == -EPERM)
		return pin->closed && !faccessat(pin->root_fd, pin->name, F_OK, AT_EACCESS) &&
		       leftover_is_loaded();
	return !r && programs.count > lb_graft_home_count_others(pin->name) && leftover_is_loaded();
}

bool lb_graft_leftover_is_hidden(const struct lb_graft_pin *pin)
{
	return lb_graft_home_has_pinned_filters(pin->name) || leftover_has_link(pin);
}

/* --- stopping them ---------------------------------------------------------------------------- */

/* Our sockets serve all UDP clients, and may give another one the port of an old flow. */
static void leftover_stop_udp(const struct lb_graft_pin *pin)
{
	const char *name = lb_graft_map_name(LB_GRAFT_MAP_UDP);
	const uint32_t key = LB_UDP_PROGRAM_DATAGRAM;
	LB_AUTO_CLOSE int fd = -1;

	if (!lb_pin_check(pin->dir_fd, name, NULL, 0))
		fd = lb_pin_get(pin->dir_fd, name);
	if (fd >= 0)
		(void)bpf_map_delete_elem(fd, &key);
}

/*
 * Takes the program for SYNs out of the tables in our directory. From Linux 5.19 on that needs no
 * capability. False: such a program may still be in service here.
 */
static bool leftover_stop_by_pins(const struct lb_graft_pin *pin)
{
	const char *name = lb_graft_map_name(LB_GRAFT_MAP_NAT_PROGRAMS);
	const uint32_t key = LB_NAT_OPEN;
	LB_AUTO_CLOSE int fd = -1;
	int r;

	if (faccessat(pin->dir_fd, name, F_OK, AT_EACCESS | AT_SYMLINK_NOFOLLOW))
		return true;
	/* A locked directory has a living daemon, in another network namespace. */
	if (lb_graft_home_lock(pin->dir_fd, NULL, 0))
		return true;
	r = lb_graft_home_check(pin->dir_fd, pin->name, NULL, 0);
	if (r)
		return r == -ENOENT;
	leftover_stop_udp(pin);
	if (lb_pin_check(pin->dir_fd, name, NULL, 0))
		return false;
	fd = lb_pin_get(pin->dir_fd, name);
	r = fd < 0 ? fd : bpf_map_delete_elem(fd, &key);
	return !r || r == -ENOENT;
}

void lb_graft_leftover_stop(const struct lb_graft_pin *pin, const char *instance)
{
	if (lb_graft_home_is_taken(pin->name))
		return;
	if (pin->dir_fd >= 0 ? leftover_stop_by_pins(pin) : !lb_graft_leftover_is_hidden(pin))
		return;
	lb_warn("a daemon that was killed has left programs in the kernel, and this one cannot "
		"replace them. They may go on sending new clients to the backends of that daemon. "
		"Stop this daemon, run `layer4-lb --unload%s%s` as root, and start it again",
		instance ? " --instance " : "", instance ? instance : "");
}
