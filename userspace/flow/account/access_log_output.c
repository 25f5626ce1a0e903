/* SPDX-License-Identifier: MIT */
/* See access_log_output.h. The syslog gets one datagram per line. */
#include "flow/account/access_log_output.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

/* Returns the standard stream that <path> names, or -1. */
static int output_std_stream(const char *path)
{
	if (!strcmp(path, "stdout"))
		return STDOUT_FILENO;
	return strcmp(path, "stderr") ? -1 : STDERR_FILENO;
}

bool lb_access_log_output_is_file(const char *path)
{
	return output_std_stream(path) < 0;
}

int lb_access_log_output_open(const char *path)
{
	/* O_NONBLOCK is for named pipes: neither opening nor writing one may block. */
	const int flags = O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NOCTTY | O_NONBLOCK;
	int stream = output_std_stream(path), fd;

	if (stream >= 0)
		return lb_stream_dup(stream);
	fd = open(path, flags, 0640);
	return fd >= 0 ? fd : -errno;
}

void lb_access_log_output_set(struct lb_access_log_output *o, int fd)
{
	o->stream = lb_stream_of(fd);
	o->to_syslog = false;
	o->remote = NULL;
}

void lb_access_log_output_set_syslog(struct lb_access_log_output *o, const char *socket,
				     int facility)
{
	o->stream.fd = -1;
	o->to_syslog = true;
	o->remote = NULL;
	lb_syslog_init(&o->syslog, socket, facility);
}

int lb_access_log_output_set_remote(struct lb_access_log_output *o, const char *url, int facility)
{
	struct lb_syslog_server server;

	*o = (struct lb_access_log_output){.stream.fd = -1};
	if (lb_config_syslog_parse(url, &server))
		return -EINVAL;
	return lb_syslog_remote_new(&o->remote, &server, facility);
}

void lb_access_log_output_close(struct lb_access_log_output *o)
{
	lb_syslog_remote_free(&o->remote);
	if (o->to_syslog)
		lb_syslog_fini(&o->syslog);
	else if (o->stream.fd >= 0)
		close(o->stream.fd);
	o->stream.fd = -1;
}

/* Sends the first line, including its newline. */
static ssize_t output_write_syslog(struct lb_access_log_output *o, const char *text, size_t len)
{
	const char *end = memchr(text, '\n', len);
	size_t line = end ? (size_t)(end - text) : len;
	int err = lb_syslog_send(&o->syslog, text, line);

	o->stream.fd = o->syslog.fd;
	return err ? err : (ssize_t)line + !!end;
}

ssize_t lb_access_log_output_write(struct lb_access_log_output *o, const char *text, size_t len)
{
	if (o->remote)
		return lb_syslog_remote_write(o->remote, text, len);
	if (o->to_syslog)
		return output_write_syslog(o, text, len);
	return lb_stream_write(&o->stream, text, len);
}
