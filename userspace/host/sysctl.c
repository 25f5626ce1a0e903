/* SPDX-License-Identifier: MIT */
/* See sysctl.h. */
#include "host/sysctl.h"

#include <errno.h>
#include <fcntl.h>

#include "base/cleanup.h"

int lb_sysctl_open(const char *name)
{
	char path[128];
	int fd;

	(void)snprintf(path, sizeof(path), "/proc/sys/%s", name);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	return fd < 0 ? -errno : fd;
}

bool lb_sysctl_read_text(int fd, char *ret, size_t size)
{
	ssize_t n = fd < 0 ? 0 : pread(fd, ret, size - 1, 0);

	ret[n < 0 ? 0 : n] = '\0';
	return n > 0;
}

int lb_sysctl_read_number(int fd, int otherwise)
{
	char text[32];

	return lb_sysctl_read_text(fd, text, sizeof(text)) ? (int)strtol(text, NULL, 10)
							   : otherwise;
}

int lb_sysctl_number(const char *name, int otherwise)
{
	LB_AUTO_CLOSE int fd = lb_sysctl_open(name);

	return lb_sysctl_read_number(fd, otherwise);
}
