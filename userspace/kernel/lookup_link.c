/* SPDX-License-Identifier: MIT */
/* See lookup_link.h. */
#include "kernel/lookup_link.h"

#include <errno.h>
#include <fcntl.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"

int lb_lookup_link_open(int *ret, int program)
{
	LB_AUTO_CLOSE int netns = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
	int link = netns < 0 ? -errno : bpf_link_create(program, netns, BPF_SK_LOOKUP, NULL);

	if (link < 0)
		return link;
	*ret = link;
	return 0;
}

void lb_lookup_link_close(int *link)
{
	/* A child process may hold the link for a moment. */
	if (*link >= 0)
		(void)bpf_link_detach(*link);
	lb_cleanup_close(link);
}
