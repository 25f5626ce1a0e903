/* SPDX-License-Identifier: MIT */
/* See regular_file.h. */
#include "base/regular_file.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>

#include "base/cleanup.h"

int lb_regular_file_open(const char *path)
{
	LB_AUTO_CLOSE int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
	struct stat st;

	if (fd < 0 || fstat(fd, &st) < 0)
		return -errno;
	if (!S_ISREG(st.st_mode))
		return S_ISDIR(st.st_mode) ? -EISDIR : -ENOTSUP;
	return LB_TAKE_FD(fd);
}

int lb_read_all(int fd, char *buf, size_t room, size_t *used)
{
	while (*used < room) {
		ssize_t n = read(fd, buf + *used, room - *used);

		if (n > 0)
			*used += (size_t)n;
		else if (!n || errno != EINTR)
			return n ? -errno : 0;
	}
	return -EFBIG;
}
