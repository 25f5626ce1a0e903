/* SPDX-License-Identifier: MIT */
/* See process_usage.h. The values mean the same as those of Prometheus' own client libraries. */
#include "admin/process_usage.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include "base/fd_budget.h"

/* Fields of /proc/self/stat behind the program's name, which is in parentheses (proc(5)). */
#define FIELD_START 20
#define FIELD_RSS   22

static double usage_seconds(const struct timeval *t)
{
	return (double)t->tv_sec + (double)t->tv_usec / 1e6;
}

/* Reads the memory and the time of the start, in clock ticks since the host was booted. */
static void usage_read_stat(unsigned long long *start, long long *pages)
{
	FILE *f = fopen("/proc/self/stat", "re");
	char line[1024], *at = NULL, *rest = NULL;

	if (f && fgets(line, sizeof(line), f))
		at = strrchr(line, ')');
	if (f)
		fclose(f);
	at = at ? strtok_r(at + 1, " ", &rest) : NULL;
	for (int field = 1; at; field++, at = strtok_r(NULL, " ", &rest)) {
		if (field == FIELD_START)
			*start = strtoull(at, NULL, 10);
		if (field == FIELD_RSS)
			*pages = strtoll(at, NULL, 10);
	}
}

struct lb_process_usage lb_process_usage(void)
{
	struct lb_process_usage u = {.fds = lb_fds_open()};
	unsigned long long start = 0;
	struct timespec now, up;
	struct rlimit files;
	struct rusage used;
	long long pages = 0;

	if (!getrusage(RUSAGE_SELF, &used))
		u.cpu_s = usage_seconds(&used.ru_utime) + usage_seconds(&used.ru_stime);
	if (!getrlimit(RLIMIT_NOFILE, &files))
		u.fds_max = files.rlim_cur;
	usage_read_stat(&start, &pages);
	u.memory = (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE);
	if (start && !clock_gettime(CLOCK_REALTIME, &now) && !clock_gettime(CLOCK_BOOTTIME, &up))
		u.start_s = (double)(now.tv_sec - up.tv_sec) +
			    (double)start / (double)sysconf(_SC_CLK_TCK);
	return u;
}
