/* SPDX-License-Identifier: MIT */
/* See urgent.h. This code must never take a byte out of the source that the sink has not taken. */
#include "tcp/sockets/urgent.h"

#include <errno.h>
#include <linux/sockios.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

void lb_urgent_keep(int fd)
{
	const int one = 1;

	(void)setsockopt(fd, SOL_SOCKET, SO_OOBINLINE, &one, sizeof(one));
}

ssize_t lb_urgent_is_next(int fd, bool *urgent)
{
	int at_mark = 0;
	char byte;
	/*
	 * Peeking comes before SIOCATMARK: a byte that is there cannot become urgent later
	 * (tcp_check_urg).
	 */
	ssize_t n = recv(fd, &byte, 1, MSG_PEEK);

	*urgent = n == 1 && !ioctl(fd, SIOCATMARK, &at_mark) && at_mark;
	return n;
}

ssize_t lb_urgent_move(int source, int sink, bool *refused)
{
	ssize_t n;
	char byte;

	/*
	 * The connection may have waited in the backlog of an earlier daemon, without SO_OOBINLINE.
	 */
	lb_urgent_keep(source);
	n = recv(source, &byte, 1, MSG_PEEK);
	*refused = n == 1 && send(sink, &byte, 1, MSG_OOB | MSG_NOSIGNAL) != 1;
	/* Unix sockets have urgent data only with CONFIG_AF_UNIX_OOB. */
	if (*refused && errno == EOPNOTSUPP)
		*refused = send(sink, &byte, 1, MSG_NOSIGNAL) != 1;
	if (n == 1 && !*refused)
		(void)recv(source, &byte, 1, 0);
	return n;
}
