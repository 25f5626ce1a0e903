/* SPDX-License-Identifier: MIT */
/*
 * The local syslog, /dev/log, with one datagram per line. syslog(3) is not used: it blocks while
 * the syslog daemon does not read, and its reconnects cannot be controlled. One thread at a time.
 */
#ifndef LB_ACCOUNT_SYSLOG_H
#define LB_ACCOUNT_SYSLOG_H

#include <stddef.h>

struct lb_syslog {
	int fd; /* -1: not connected */
	int priority;
	const char *path; /* borrowed */
};

#define LB_SYSLOG_PATH "/dev/log"

#define LB_SYSLOG_HOST_BYTES 65
#define LB_SYSLOG_HEAD_BYTES 160

/* The priority of the access log's messages. <facility>: LOG_DAEMON and so on. */
int lb_syslog_priority(int facility);
/* Writes this host's name as a syslog server accepts it. */
void lb_syslog_host_name(char ret[LB_SYSLOG_HOST_BYTES]);
/* Formats the part of a message before its text, and returns its length. <host> may be "". */
size_t lb_syslog_format_head(int priority, const char *host, char ret[LB_SYSLOG_HEAD_BYTES]);

/* Prepares <s>; lb_syslog_send() connects. <facility>: LOG_DAEMON and so on. */
void lb_syslog_init(struct lb_syslog *s, const char *path, int facility);
/*
 * Sends one line. Returns 0; -EAGAIN when the syslog daemon is too slow: s->fd polls as writable
 * when it has caught up; -EMSGSIZE when the line is too long; or another -errno when no daemon
 * listens: call again later. Never blocks.
 */
int lb_syslog_send(struct lb_syslog *s, const char *line, size_t len);
void lb_syslog_fini(struct lb_syslog *s);

#endif
