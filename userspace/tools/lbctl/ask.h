/* SPDX-License-Identifier: MIT */
/* Sends one request to a daemon's admin socket and reads the reply. */
#ifndef LB_TOOLS_LBCTL_ASK_H
#define LB_TOOLS_LBCTL_ASK_H

#include <stdbool.h>
#include <stddef.h>

#include "admin/commands.h"

/* A request under construction. */
struct lb_ask {
	char text[LB_ADMIN_LINE_MAX + 1]; /* the request line with its newline */
	size_t len;
	bool failed; /* the request is longer than the daemon accepts */
};

/* Adds the command, or a word that it needs. Quotes the word if necessary. */
void lb_ask_add(struct lb_ask *a, const char *word);
/* Adds an option, "key=value". */
void lb_ask_add_option(struct lb_ask *a, const char *key, const char *value);
/* Adds the time <text>, in milliseconds or as `never`. Returns 0, or -EINVAL if it is no time. */
int lb_ask_add_time(struct lb_ask *a, const char *key, const char *text);

/*
 * Connects to the socket at <path>. Returns a descriptor or -errno. <flags> may be SOCK_NONBLOCK;
 * then -EAGAIN means that the daemon's backlog is full.
 */
int lb_ask_connect(const char *path, int flags);

/* A reply, as far as it has been received. */
struct lb_ask_reply {
	char *bytes; /* owned */
	size_t len, room;
};
/*
 * Reads up to the newline, at most <max> bytes in all. Returns 0 when the line is complete, or
 * -errno; -EAGAIN: more must come; -EPIPE: the daemon has closed the connection.
 */
int lb_ask_read(int fd, struct lb_ask_reply *r, size_t max);

/*
 * Sends the request and waits for the whole reply line, at most a minute. *reply has no newline;
 * free it with free(3). Returns 0 or -errno; -EPIPE: the daemon closed the connection before the
 * end.
 */
int lb_ask_send(int fd, struct lb_ask *a, char **reply, size_t *len);

#endif
