/* SPDX-License-Identifier: MIT */
/*
 * The echo service: it sends every byte back, in order. While a client does not read, the service
 * does not read from it either, so at most one chunk waits for a client. When the client closes its
 * sending direction, the service answers with a FIN after the last byte.
 *
 * A connection must never hold a buffer while nothing waits in it: thousands of connections are
 * idle.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "tools/common/tool.h"
#include "tools/lb-demo-backend/demo.h"

#define CHUNK_BYTES (64u * 1024u)

/*
 * A connection is in one of two states:
 *
 *   READING --(client takes less than we have)--> WRITING --(all written)--> READING
 *      |                                             |
 *      +-- end of stream: close                      +-- error: close
 */
struct conn {
	/* WRITING: base.buffer is a copy of the bytes that the client has not taken yet. */
	struct lb_tool_conn base;
	size_t at, len; /* unwritten: base.buffer[at .. len) */
};

/* Shared by all connections: there is one thread, and no data stays here between two events. */
static uint8_t chunk[CHUNK_BYTES];

/* Returns the number of bytes that the socket took, 0 when it is full, or -errno. */
static ssize_t echo_send_some(int fd, const uint8_t *buf, size_t len)
{
	ssize_t n = send(fd, buf, len, MSG_NOSIGNAL | MSG_DONTWAIT);

	if (n < 0)
		return errno == EAGAIN || errno == EINTR ? 0 : -errno;
	return n;
}

static int echo_start_writing(struct conn *c, const uint8_t *rest, size_t len)
{
	uint8_t *copy = malloc(len);

	if (!copy)
		return -ENOMEM;
	memcpy(copy, rest, len);
	c->base.buffer = copy;
	c->at = 0;
	c->len = len;
	return lb_watch_modify(c->base.server->loop, &c->base.watch, EPOLLOUT);
}

/*
 * Reads from the client and sends the bytes back. Returns 0, or a negative value at the end of the
 * connection.
 */
static int echo_read_and_send(struct conn *c)
{
	ssize_t got, sent;

	got = recv(c->base.watch.fd, chunk, sizeof(chunk), MSG_DONTWAIT);
	if (got < 0)
		return errno == EAGAIN || errno == EINTR ? 0 : -errno;
	if (got == 0)
		return -ENODATA;
	sent = echo_send_some(c->base.watch.fd, chunk, (size_t)got);
	if (sent < 0)
		return (int)sent;
	if (sent < got)
		return echo_start_writing(c, chunk + sent, (size_t)(got - sent));
	return 0;
}

static int echo_write_waiting(struct conn *c)
{
	ssize_t sent = echo_send_some(c->base.watch.fd, c->base.buffer + c->at, c->len - c->at);

	if (sent < 0)
		return (int)sent;
	c->at += (size_t)sent;
	if (c->at < c->len)
		return 0;
	free(c->base.buffer);
	c->base.buffer = NULL;
	return lb_watch_modify(c->base.server->loop, &c->base.watch, EPOLLIN);
}

static void echo_on_conn(struct lb_watch *w, uint32_t events)
{
	struct conn *c = lb_container_of(w, struct conn, base.watch);

	/*
	 * EPOLLERR and EPOLLHUP need no check here, because the call below fails. In state WRITING
	 * the client's FIN stays unread, so it is answered after the last byte.
	 */
	if ((c->base.buffer ? echo_write_waiting(c) : echo_read_and_send(c)) < 0)
		lb_tool_conn_close(&c->base);
}

int lb_demo_echo_start(struct lb_tool_server *s, struct lb_loop *loop, const struct lb_addr *addr)
{
	return lb_tool_server_start(s, loop, addr, sizeof(struct conn), echo_on_conn);
}
