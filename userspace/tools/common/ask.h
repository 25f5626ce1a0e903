/* SPDX-License-Identifier: MIT */
/* Sends one request to a daemon's admin socket and reads the reply. */
#ifndef LB_TOOLS_ASK_H
#define LB_TOOLS_ASK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "admin/commands.h"

/* Values for <again_ms> of lb_ask_at(). Changes may queue up behind an upgrade, which has 25 s. */
#define LB_ASK_AGAIN_MS        1000u
#define LB_ASK_AGAIN_CHANGE_MS 30000u

/* A request under construction. */
struct lb_ask {
	char text[LB_ADMIN_LINE_MAX + 1]; /* the request line with its newline */
	size_t len;
	const char *problem; /* why the request must not be sent; NULL: it may */
	/* For lb_ask_at(): when the caller's --wait ends, by lb_clock_ms(); 0: it has none. */
	uint64_t end_ms;
	bool tells_end; /* the request gets the word wait_ms, if the daemon knows that */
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
 * free it with free(3). Returns 0 or -errno. A daemon that closes the connection causes -ECONNRESET
 * if it has not read the request, and otherwise -EPIPE.
 */
int lb_ask_send(int fd, struct lb_ask *a, char **reply, size_t *len);
/*
 * Like lb_ask_send(), over a new connection to <path>. A request that the daemon has not read is
 * sent again for <again_ms>: that daemon had too many clients, or has ended after an upgrade. A
 * daemon that is still silent some seconds after a->end_ms causes -EAGAIN.
 */
int lb_ask_at(const char *path, const struct lb_ask *a, uint32_t again_ms, char **reply,
	      size_t *len);
/* Whether <reply> refuses a request only for now. */
bool lb_ask_is_put_off(const char *reply);

#endif
