/* SPDX-License-Identifier: MIT */
/* See users.h. Nothing is ever sent to these sockets, or read from them. */
#include "kernel/steer/users.h"

#include <errno.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "base/cleanup.h"

/* Calls bind(2) or connect(2) with the name number <i>. 0 or -errno. */
static int users_try(int fd, const char *name, unsigned int i, bool take)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	int n = snprintf(addr.sun_path + 1, sizeof(addr.sun_path) - 1, "%s/steer/%u", name, i);
	socklen_t len = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)n);
	const struct sockaddr *sa = (const struct sockaddr *)&addr;

	return (take ? bind(fd, sa, len) : connect(fd, sa, len)) ? -errno : 0;
}

int lb_steer_users_join(const char *name)
{
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	int r = -EADDRINUSE;

	if (fd < 0 || shutdown(fd, SHUT_RD))
		return -errno;
	for (unsigned int i = 0; i < LB_STEER_USERS_MAX && r == -EADDRINUSE; i++)
		r = users_try(fd, name, i, true);
	return r ? r : LB_TAKE_FD(fd);
}

bool lb_steer_users_exist(const char *name)
{
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);

	for (unsigned int i = 0; i < LB_STEER_USERS_MAX; i++)
		if (users_try(fd, name, i, false) != -ECONNREFUSED)
			return true;
	return false;
}
