/* SPDX-License-Identifier: MIT */
/* The output of the access log: a file, a pipe, a standard stream, or a syslog. */
#ifndef LB_ACCOUNT_ACCESS_LOG_OUTPUT_H
#define LB_ACCOUNT_ACCESS_LOG_OUTPUT_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include "base/stream.h"
#include "flow/account/syslog.h"
#include "flow/account/syslog_remote.h"

struct lb_access_log_output {
	struct lb_stream stream; /* its descriptor may be the syslog's, or -1 */
	bool to_syslog;
	struct lb_syslog syslog;
	struct lb_syslog_remote *remote; /* NULL: the output is no syslog server */
};

/* Opens <path>: "stdout", "stderr" or a file. Returns a descriptor or -errno. */
int lb_access_log_output_open(const char *path);
/* True when <path> names a file, not a standard stream: it can be reopened after a rename. */
bool lb_access_log_output_is_file(const char *path);

/* Makes <fd> the output and takes it over. */
void lb_access_log_output_set(struct lb_access_log_output *o, int fd);
/* Makes the syslog the output. <socket>: path of its socket, borrowed. */
void lb_access_log_output_set_syslog(struct lb_access_log_output *o, const char *socket,
				     int facility);
/* Makes the syslog server at <url> the output. Returns 0, -EINVAL or -ENOMEM. */
int lb_access_log_output_set_remote(struct lb_access_log_output *o, const char *url, int facility);
void lb_access_log_output_close(struct lb_access_log_output *o);

/*
 * Writes from <text>, which has <len> bytes of whole lines. Returns the number of bytes written;
 * -EAGAIN when the output is full; -EMSGSIZE when the first line is too long for the output; or
 * another -errno. Can only block on a regular file.
 */
ssize_t lb_access_log_output_write(struct lb_access_log_output *o, const char *text, size_t len);

#endif
