/* SPDX-License-Identifier: MIT */
/* See restart_files.h. Clients are served without any of these files, so failures are ignored. */
#include "daemon/restart_files.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"

bool lb_restart_file_path(const char *name, char path[PATH_MAX])
{
	const char *folders = getenv("RUNTIME_DIRECTORY");
	int len;

	if (!folders)
		return false;
	/* systemd may name several folders, with colons in between. The first one is ours. */
	len = snprintf(path, PATH_MAX, "%.*s/%s", (int)strcspn(folders, ":"), folders, name);
	return len > 0 && len < PATH_MAX;
}

long lb_restart_file_time(const char *name)
{
	char path[PATH_MAX];
	struct stat st;

	return lb_restart_file_path(name, path) && !stat(path, &st) ? st.st_mtime : 0;
}

static int restart_file_open(const char *name, int flags)
{
	char path[PATH_MAX];

	return lb_restart_file_path(name, path) ? open(path, flags | O_NOFOLLOW | O_CLOEXEC, 0600)
						: -1;
}

bool lb_restart_file_read(const char *name, char *text, size_t size)
{
	LB_AUTO_CLOSE int fd = restart_file_open(name, O_RDONLY);
	ssize_t n = fd < 0 ? -1 : read(fd, text, size - 1);

	text[n > 0 ? n : 0] = '\0';
	return n > 0;
}

void lb_restart_file_write(const char *name, const char *text)
{
	LB_AUTO_CLOSE int fd = restart_file_open(name, O_WRONLY | O_CREAT | O_TRUNC);

	if (fd >= 0)
		(void)dprintf(fd, "%s", text);
}

void lb_restart_file_remove(const char *name)
{
	char path[PATH_MAX];

	if (lb_restart_file_path(name, path))
		(void)remove(path);
}
