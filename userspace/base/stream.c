/* SPDX-License-Identifier: MIT */
/*
 * See stream.h. Pipes and sockets get chunks of whole lines, of at most PIPE_BUF bytes. The kernel
 * does not mix such a chunk with the output of other processes. A pipe that polls as writable has
 * capacity for it, so even a pipe in blocking mode blocks only if another writer is faster.
 */
#include "base/stream.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

struct lb_stream lb_stream_of(int fd)
{
	struct lb_stream s = {.fd = fd, .kind = LB_STREAM_PIPE};
	struct stat st;

	if (fstat(fd, &st))
		return s;
	if (S_ISREG(st.st_mode))
		s.kind = LB_STREAM_FILE;
	else if (S_ISSOCK(st.st_mode))
		s.kind = LB_STREAM_SOCKET;
	return s;
}

int lb_stream_dup(int fd)
{
	char path[32];
	int own = -1;

	(void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
	if (lb_stream_of(fd).kind == LB_STREAM_PIPE)
		own = open(path, O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
	if (own < 0)
		own = fcntl(fd, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
	return own >= 0 ? own : -errno;
}

/* The length of the whole lines that fit into PIPE_BUF; PIPE_BUF if the first line is longer. */
static size_t stream_chunk_len(const char *text, size_t len)
{
	const char *end;

	if (len <= PIPE_BUF)
		return len;
	end = memrchr(text, '\n', PIPE_BUF);
	return end ? (size_t)(end + 1 - text) : PIPE_BUF;
}

/* Returns what write(2) returns. */
static ssize_t stream_write_once(const struct lb_stream *s, const char *text, size_t len)
{
	struct pollfd out = {.fd = s->fd, .events = POLLOUT};

	if (s->kind == LB_STREAM_FILE)
		return write(s->fd, text, len);
	len = stream_chunk_len(text, len);
	if (s->kind == LB_STREAM_SOCKET)
		return send(s->fd, text, len, MSG_DONTWAIT | MSG_NOSIGNAL);
	/* A broken output has an event too: write(2) then returns the error. */
	if (poll(&out, 1, 0) > 0)
		return write(s->fd, text, len);
	errno = EAGAIN;
	return -1;
}

ssize_t lb_stream_write(const struct lb_stream *s, const char *text, size_t len)
{
	ssize_t n;

	do
		n = stream_write_once(s, text, len);
	while (n < 0 && errno == EINTR);
	if (!n)
		return -EIO;
	return n > 0 ? n : -errno;
}
