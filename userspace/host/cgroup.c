/* SPDX-License-Identifier: MIT */
/* See cgroup.h. Hierarchies are sought only where systemd and container runtimes mount them. */
#include "host/cgroup.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "host/sysctl.h"

#define ROOT    "/sys/fs/cgroup"
#define ROOT_V1 ROOT "/cpu"
/* Version 2 on a host that has both. */
#define ROOT_HYBRID ROOT "/unified"

/* <list> is the second field of a line in /proc/self/cgroup, which version 2 leaves empty. */
static bool cgroup_lists(char *list, const char *controller)
{
	for (const char *one; (one = strsep(&list, ","));)
		if (!strcmp(one, controller))
			return true;
	return false;
}

/* Writes the folder of our group below <root>. <controller> is "" for version 2. */
static bool cgroup_find(const char *root, const char *controller, char ret[PATH_MAX])
{
	LB_AUTO_FCLOSE FILE *in = fopen("/proc/self/cgroup", "re");
	char line[PATH_MAX];

	while (in && fgets(line, sizeof(line), in)) {
		char *path = line, *list;

		line[strcspn(line, "\n")] = '\0';
		(void)strsep(&path, ":");
		list = strsep(&path, ":");
		if (path && cgroup_lists(list, controller))
			return snprintf(ret, PATH_MAX, "%s%s", root, path) < PATH_MAX;
	}
	return false;
}

int lb_cgroup_open(void)
{
	char path[PATH_MAX];
	int fd;

	if (!cgroup_find(access(ROOT_HYBRID, F_OK) ? ROOT : ROOT_HYBRID, "", path))
		return -ENOENT;
	fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	return fd < 0 ? -errno : fd;
}

/* Returns number <index> of a file like "150000 100000"; 0 or less: there is none. */
static long long cgroup_read(const char *folder, const char *name, unsigned int index)
{
	LB_AUTO_CLOSE int dir = open(folder, O_PATH | O_DIRECTORY | O_CLOEXEC);
	LB_AUTO_CLOSE int fd = dir < 0 ? -1 : openat(dir, name, O_RDONLY | O_CLOEXEC);
	char text[64];
	const char *at;

	(void)lb_sysctl_read_text(fd, text, sizeof(text));
	at = index ? strchr(text, ' ') : text;
	return at ? strtoll(at, NULL, 10) : 0;
}

/* A container may have its own group mounted as the root, so missing folders are passed over. */
static uint32_t cgroup_least_cores(bool v2)
{
	const char *root = v2 ? ROOT : ROOT_V1;
	long long least = UINT32_MAX;
	char path[PATH_MAX];

	if (!cgroup_find(root, v2 ? "" : "cpu", path))
		return UINT32_MAX;
	for (; strlen(path) >= strlen(root); *strrchr(path, '/') = '\0') {
		long long quota = cgroup_read(path, v2 ? "cpu.max" : "cpu.cfs_quota_us", 0);
		long long period = cgroup_read(path, v2 ? "cpu.max" : "cpu.cfs_period_us", v2);

		if (quota > 0 && period > 0)
			least = MIN(least, (quota + period - 1) / period);
	}
	return (uint32_t)least;
}

uint32_t lb_cgroup_cores(void)
{
	const uint32_t v1 = cgroup_least_cores(false), v2 = cgroup_least_cores(true);

	return MIN(v1, v2);
}
