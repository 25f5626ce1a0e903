/* SPDX-License-Identifier: MIT */
/* See cgroup_programs.h. */
#include "kernel/cgroup_programs.h"

#include <bpf/bpf.h>

#include "base/cleanup.h"

bool lb_cgroup_programs_see_connections(int fd)
{
	static const enum bpf_attach_type hooks[] = {
		BPF_CGROUP_INET_EGRESS, BPF_CGROUP_INET4_CONNECT, BPF_CGROUP_INET6_CONNECT};

	for (size_t i = 0; fd >= 0 && i < LB_ARRAY_SIZE(hooks); i++) {
		uint32_t count = 0;

		if (!bpf_prog_query(fd, hooks[i], BPF_F_QUERY_EFFECTIVE, NULL, NULL, &count) &&
		    count)
			return true;
	}
	return false;
}
