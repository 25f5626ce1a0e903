/* SPDX-License-Identifier: MIT */
/* See lock.h. */
#include "tools/lb-announce/lock.h"

#include <errno.h>
#include <stddef.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "base/cleanup.h"

#define BACKLOG 64

static int lock_socket(void)
{
	return socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
}

static socklen_t lock_name(uint32_t table, struct sockaddr_un *ret)
{
	*ret = (struct sockaddr_un){AF_UNIX};
	return offsetof(struct sockaddr_un, sun_path) + 1 +
	       snprintf(ret->sun_path + 1, sizeof(ret->sun_path) - 1, "lb-announce.%u", table);
}

int lb_announce_lock_take(uint32_t table)
{
	LB_AUTO_CLOSE int fd = lock_socket();
	struct sockaddr_un name;
	const socklen_t len = lock_name(table, &name);

	if (fd < 0 || bind(fd, (struct sockaddr *)&name, len) || listen(fd, BACKLOG))
		return -errno;
	return LB_TAKE_FD(fd);
}

bool lb_announce_lock_ask(uint32_t table)
{
	LB_AUTO_CLOSE int fd = lock_socket();
	struct sockaddr_un name;
	const socklen_t len = lock_name(table, &name);

	return fd >= 0 && !connect(fd, (struct sockaddr *)&name, len);
}

bool lb_announce_lock_is_wanted(int lock)
{
	for (int i = 0; i < BACKLOG; i++) {
		LB_AUTO_CLOSE int fd = accept4(lock, NULL, NULL, SOCK_CLOEXEC);
		struct ucred peer;
		socklen_t len = sizeof(peer);

		if (fd < 0)
			break;
		if (!getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &len) && peer.uid == geteuid())
			return true;
	}
	return false;
}
