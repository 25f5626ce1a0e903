/* SPDX-License-Identifier: MIT */
/*
 * See syslog.h. A line looks as if syslog(3) had sent it: "<30>Jan 31 12:00:00 layer4-lb[1]: ", in
 * local time. This file must never wait for the reader.
 */
#include "flow/account/syslog.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <syslog.h>
#include <time.h>
#include <unistd.h>

#include "base/cleanup.h"

int lb_syslog_priority(int facility)
{
	return facility | LOG_INFO;
}

void lb_syslog_host_name(char ret[LB_SYSLOG_HOST_BYTES])
{
	if (gethostname(ret, LB_SYSLOG_HOST_BYTES) || !ret[0])
		(void)snprintf(ret, LB_SYSLOG_HOST_BYTES, "localhost");
	/* With any other character, rsyslog takes the name for the tag. */
	for (char *c = ret; *c; c++)
		if (!isalnum((unsigned char)*c) && !strchr("-._", *c))
			*c = '_';
}

void lb_syslog_init(struct lb_syslog *s, const char *path, int facility)
{
	*s = (struct lb_syslog){.fd = -1, .path = path, .priority = lb_syslog_priority(facility)};
}

static int syslog_connect_to(const char *path)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

	if (fd < 0)
		return -errno;
	if (strlen(path) >= sizeof(addr.sun_path))
		return -ENAMETOOLONG;
	memcpy(addr.sun_path, path, strlen(path));
	if (connect(fd, (const struct sockaddr *)&addr, sizeof(addr)))
		return -errno;
	return LB_TAKE_FD(fd);
}

/* The names of months are English, because the daemon keeps the "C" locale. */
size_t lb_syslog_format_head(int priority, const char *host, char ret[LB_SYSLOG_HEAD_BYTES])
{
	time_t now = time(NULL);
	char when[32];
	struct tm tm;

	localtime_r(&now, &tm);
	strftime(when, sizeof(when), "%b %e %H:%M:%S", &tm);
	return (size_t)snprintf(ret, LB_SYSLOG_HEAD_BYTES, "<%d>%s %s%slayer4-lb[%d]: ", priority,
				when, host, *host ? " " : "", (int)getpid());
}

int lb_syslog_send(struct lb_syslog *s, const char *line, size_t len)
{
	char head[LB_SYSLOG_HEAD_BYTES];
	struct iovec parts[] = {{head, lb_syslog_format_head(s->priority, "", head)},
				{(void *)line, len}};
	const struct msghdr msg = {.msg_iov = parts, .msg_iovlen = LB_ARRAY_SIZE(parts)};
	int err;

	if (s->fd < 0)
		s->fd = syslog_connect_to(s->path);
	if (s->fd < 0)
		return s->fd;
	while (sendmsg(s->fd, &msg, MSG_DONTWAIT | MSG_NOSIGNAL) < 0) {
		if (errno == EINTR)
			continue;
		if (errno == EAGAIN || errno == EMSGSIZE)
			return -errno;
		/*
		 * ECONNREFUSED, ENOTCONN: the syslog daemon has closed its socket. A new one has
		 * another socket, so connect again for the next line.
		 */
		err = -errno;
		lb_syslog_fini(s);
		return err;
	}
	return 0;
}

void lb_syslog_fini(struct lb_syslog *s)
{
	if (s->fd >= 0)
		close(s->fd);
	s->fd = -1;
}
