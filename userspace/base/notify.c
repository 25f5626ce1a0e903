/* SPDX-License-Identifier: MIT */
/*
 * See notify.h. Each message is one datagram. libsystemd would bring five libraries into a process
 * that holds CAP_BPF, to replace this file. An error here must never make the daemon's
 * start fail: a manager that gets no message waits, or gives up by itself.
 */
#include "base/notify.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/cleanup.h"

#define PATIENCE_S 1

static bool passed_on;
static int held = -1; /* see lb_notify_hold() */

/* Makes a socket address of a path, or of an abstract name that begins with '@'. 0 or -EINVAL. */
static int notify_address_of(const char *name, struct sockaddr_un *addr, socklen_t *len)
{
	size_t n = strlen(name);

	if ((*name != '/' && *name != '@') || n < 2 || n >= sizeof(addr->sun_path))
		return -EINVAL;
	*addr = (struct sockaddr_un){.sun_family = AF_UNIX};
	memcpy(addr->sun_path, name, n);
	if (*name == '@')
		addr->sun_path[0] = '\0';
	*len = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + n);
	return 0;
}

/* Returns a socket that sends to <name>, or -errno. */
static int notify_connect(const char *name)
{
	const struct timeval patience = {.tv_sec = PATIENCE_S};
	LB_AUTO_CLOSE int fd = -1;
	struct sockaddr_un addr;
	socklen_t len;
	int err = notify_address_of(name, &addr, &len);

	if (err)
		return err;
	fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof(patience)) ||
	    connect(fd, (const struct sockaddr *)&addr, len))
		return -errno;
	return LB_TAKE_FD(fd);
}

static int notify_send_to(const char *name, const struct msghdr *message)
{
	LB_AUTO_CLOSE int fresh = notify_connect(name);
	int fd = fresh == -EACCES && held >= 0 ? held : fresh;

	if (fd < 0)
		return fd;
	return sendmsg(fd, message, MSG_NOSIGNAL) < 0 ? -errno : 0;
}

/* Returns the name of the manager's socket; NULL: no manager listens to this process. */
static const char *notify_socket(void)
{
	const char *name = getenv("NOTIFY_SOCKET");

	return name && *name && !__atomic_load_n(&passed_on, __ATOMIC_RELAXED) ? name : NULL;
}

bool lb_notify_is_heard(void)
{
	return notify_socket();
}

void lb_notify_hold(void)
{
	const char *name = notify_socket();

	if (name && held < 0)
		held = notify_connect(name);
}

void lb_notify_die_with_parent(bool on)
{
	(void)prctl(PR_SET_PDEATHSIG, on ? SIGKILL : 0);
}

void lb_notify_pass_on(pid_t successor)
{
	if (notify_socket())
		lb_notify_die_with_parent(false);
	(void)lb_notify("MAINPID=%d", successor);
	__atomic_store_n(&passed_on, true, __ATOMIC_RELAXED);
}

int lb_notify(const char *fmt, ...)
{
	const char *name = notify_socket();
	char text[LB_NOTIFY_TEXT_MAX];
	struct iovec part = {.iov_base = text};
	struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1};
	va_list args;
	int len;

	if (!name)
		return 0;
	va_start(args, fmt);
	len = vsnprintf(text, sizeof(text), fmt, args);
	va_end(args);
	if (len < 0 || (size_t)len >= sizeof(text))
		return -EMSGSIZE;
	part.iov_len = (size_t)len;
	return notify_send_to(name, &message);
}

int lb_notify_fds(const char *text, const int *fds, size_t count)
{
	const char *name = notify_socket();
	char part_text[LB_NOTIFY_TEXT_MAX];
	struct iovec part = {.iov_base = part_text, .iov_len = strlen(text)};
	union {
		struct cmsghdr head;
		char bytes[CMSG_SPACE(LB_NOTIFY_FDS_MAX * sizeof(int))];
	} control = {0};
	struct msghdr message = {.msg_iov = &part,
				 .msg_iovlen = 1,
				 .msg_control = control.bytes,
				 .msg_controllen = count ? CMSG_SPACE(count * sizeof(int)) : 0};

	if (!name)
		return -ENOTCONN;
	if (part.iov_len > sizeof(part_text) || count > LB_NOTIFY_FDS_MAX)
		return -EINVAL;
	memcpy(part_text, text, part.iov_len);
	control.head.cmsg_level = SOL_SOCKET;
	control.head.cmsg_type = SCM_RIGHTS;
	control.head.cmsg_len = CMSG_LEN(count * sizeof(int));
	if (count)
		memcpy(CMSG_DATA(&control.head), fds, count * sizeof(int));
	return notify_send_to(name, &message);
}

/* The manager closes the pipe when it comes to this message. */
void lb_notify_barrier(void)
{
	int ends[2], err;

	if (pipe2(ends, O_CLOEXEC))
		return;
	err = lb_notify_fds("BARRIER=1", &ends[1], 1);
	close(ends[1]);
	if (!err)
		(void)poll(&(struct pollfd){.fd = ends[0]}, 1, PATIENCE_S * 1000);
	close(ends[0]);
}

/* The number in <text>; 0 unless <text> is a positive number and nothing else. */
static uint64_t notify_number_of(const char *text)
{
	unsigned long long n;
	char *end;

	if (!text || *text < '0' || *text > '9')
		return 0;
	errno = 0;
	n = strtoull(text, &end, 10);
	return errno || *end ? 0 : n;
}

pid_t lb_notify_main_pid(void)
{
	uint64_t pid = notify_number_of(getenv("MAINPID"));

	return pid <= INT32_MAX ? (pid_t)pid : 0;
}

uint64_t lb_notify_watchdog_us(void)
{
	const char *pid = getenv("WATCHDOG_PID");

	/* WATCHDOG_PID names another process: this one has inherited the variables. */
	if (pid && notify_number_of(pid) != (uint64_t)getpid())
		return 0;
	return notify_number_of(getenv("WATCHDOG_USEC"));
}

/* --- the manager's side ----------------------------------------------------------------------- */

int lb_notify_listen(const char *path)
{
	LB_AUTO_CLOSE int fd = -1;
	struct sockaddr_un addr;
	socklen_t len;
	int err = notify_address_of(path, &addr, &len);

	if (err)
		return err;
	fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -errno;
	(void)unlink(path);
	/* bind(2) gives the file the mode of the socket. */
	if (fchmod(fd, 0600) || setsockopt(fd, SOL_SOCKET, SO_PASSCRED, &(int){1}, sizeof(int)) ||
	    bind(fd, (const struct sockaddr *)&addr, len))
		return -errno;
	return LB_TAKE_FD(fd);
}

int lb_notify_receive(int fd, struct lb_notification *n)
{
	struct iovec part = {.iov_base = n->text, .iov_len = sizeof(n->text) - 1};
	union {
		struct cmsghdr head;
		char bytes[CMSG_SPACE(sizeof(struct ucred)) + CMSG_SPACE(sizeof(n->fds))];
	} control;
	struct msghdr message = {.msg_iov = &part,
				 .msg_iovlen = 1,
				 .msg_control = control.bytes,
				 .msg_controllen = sizeof(control)};
	struct ucred sender = {0};

	*n = (struct lb_notification){0};
	if (recvmsg(fd, &message, MSG_CMSG_CLOEXEC) < 0)
		return -errno;
	for (struct cmsghdr *c = CMSG_FIRSTHDR(&message); c; c = CMSG_NXTHDR(&message, c)) {
		size_t bytes = c->cmsg_len - CMSG_LEN(0);

		if (c->cmsg_type == SCM_CREDENTIALS)
			memcpy(&sender, CMSG_DATA(c), sizeof(sender));
		if (c->cmsg_type == SCM_RIGHTS && bytes <= sizeof(n->fds)) {
			memcpy(n->fds, CMSG_DATA(c), bytes);
			n->fds_count = bytes / sizeof(int);
		}
	}
	n->sender = sender.pid;
	return 0;
}

bool lb_notify_is_bound(const char *path)
{
	LB_AUTO_CLOSE int fd = notify_connect(path);

	return fd >= 0;
}
