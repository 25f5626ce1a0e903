/* SPDX-License-Identifier: MIT */
#include "base/clock.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

int64_t lb_clock_offset_ns;

/* /proc shows the offsets of our children's namespace, which on older kernels need not be ours. */
static bool clock_offsets_are_ours(void)
{
	struct stat own, children;

	return !stat("/proc/self/ns/time", &own) &&
	       !stat("/proc/self/ns/time_for_children", &children) && own.st_ino == children.st_ino;
}

void lb_clock_follow_kernel(void)
{
	static const char name[] = "monotonic ";
	FILE *offsets = clock_offsets_are_ours() ? fopen("/proc/self/timens_offsets", "re") : NULL;
	char line[80], *nanoseconds;

	if (!offsets)
		return;
	while (fgets(line, sizeof(line), offsets)) {
		if (strncmp(line, name, strlen(name)) != 0)
			continue;
		lb_clock_offset_ns = strtoll(line + strlen(name), &nanoseconds, 10) * 1000000000;
		lb_clock_offset_ns += strtoll(nanoseconds, NULL, 10);
	}
	(void)fclose(offsets);
}
