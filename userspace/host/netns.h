/* SPDX-License-Identifier: MIT */
/* Tells network namespaces apart. */
#ifndef LB_HOST_NETNS_H
#define LB_HOST_NETNS_H

#include <stdint.h>
#include <sys/socket.h>

#include "base/cleanup.h"

/* The cookie of our network namespace, which no other has until the next boot; 0: it is unknown. */
static inline uint64_t lb_netns_cookie(void)
{
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	uint64_t cookie = 0;
	socklen_t len = sizeof(cookie);

	if (fd < 0 || getsockopt(fd, SOL_SOCKET, SO_NETNS_COOKIE, &cookie, &len))
		return 0;
	return cookie;
}

#endif
