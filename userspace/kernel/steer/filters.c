/* SPDX-License-Identifier: MIT */
/* See filters.h. */
#include "kernel/steer/filters.h"

#include <bpf/libbpf.h>

#include "host/netlink.h"
#include "kernel/libbpf_log.h"

/*
 * The priority of the filter at ingress, right behind that of tc_graft. The one at egress has the
 * next one, because a qdisc of the kind `ingress` puts both into one list. The value must not
 * change: a later version finds the filters by it.
 */
#define PRIORITY 0xf001u

static struct bpf_tc_hook filters_hook(uint32_t ifindex, enum lb_steer_direction direction)
{
	LIBBPF_OPTS(bpf_tc_hook, hook, .ifindex = (int)ifindex,
		    .attach_point = direction == LB_STEER_IN ? BPF_TC_INGRESS : BPF_TC_EGRESS);

	return hook;
}

int lb_steer_filters_attach(uint32_t ifindex, uint32_t handle,
			    const int prog_fd[LB_STEER_DIRECTIONS])
{
	int r = lb_netlink_clsact(ifindex);

	for (unsigned int direction = 0; direction < LB_STEER_DIRECTIONS && !r; direction++) {
		const struct bpf_tc_hook hook = filters_hook(ifindex, direction);
		LIBBPF_OPTS(bpf_tc_opts, opts, .handle = handle, .priority = PRIORITY + direction,
			    .prog_fd = prog_fd[direction], .flags = BPF_TC_F_REPLACE);

		r = bpf_tc_attach(&hook, &opts);
	}
	return r;
}

static bool filters_has(uint32_t ifindex, uint32_t handle, enum lb_steer_direction direction)
{
	const struct bpf_tc_hook hook = filters_hook(ifindex, direction);
	LIBBPF_OPTS(bpf_tc_opts, opts, .handle = handle, .priority = PRIORITY + direction);
	int r;

	lb_libbpf_log_quiet(true);
	r = bpf_tc_query(&hook, &opts);
	lb_libbpf_log_quiet(false);
	return !r;
}

unsigned int lb_steer_filters_count(uint32_t ifindex, uint32_t handle)
{
	unsigned int count = 0;

	for (unsigned int direction = 0; direction < LB_STEER_DIRECTIONS; direction++)
		count += filters_has(ifindex, handle, direction);
	return count;
}

int lb_steer_filters_detach(uint32_t ifindex, uint32_t handle)
{
	int count = 0, r = 0;

	for (unsigned int direction = 0; direction < LB_STEER_DIRECTIONS && !r; direction++) {
		const struct bpf_tc_hook hook = filters_hook(ifindex, direction);
		LIBBPF_OPTS(bpf_tc_opts, opts, .handle = handle, .priority = PRIORITY + direction);

		if (!filters_has(ifindex, handle, direction))
			continue;
		r = bpf_tc_detach(&hook, &opts);
		count++;
	}
	return r ? r : count;
}
