/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/host.h"

#include <stdlib.h>

#include "base/cleanup.h"
#include "base/regular_file.h"

int lb_host_sysctl(struct lb_job *job, const char *name, int usual)
{
	const char *path = lb_job_print(job, "/proc/sys/%s", name);
	LB_AUTO_CLOSE int fd = job->isolated ? -1 : lb_regular_file_open(path);
	char text[32] = "";

	return fd < 0 || read(fd, text, sizeof(text) - 1) <= 0 ? usual
							       : (int)strtol(text, NULL, 10);
}
