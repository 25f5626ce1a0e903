/* SPDX-License-Identifier: MIT */
/*
 * The sink: receives and counts bytes, or sends them when the source's hello asks for that. A
 * client without a hello is read to its end, so any program can send to a sink.
 */
#include <endian.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/plural.h"
#include "tools/common/pattern.h"
#include "tools/common/tool.h"
#include "tools/throughput/rate.h"
#include "tools/throughput/throughput.h"

struct sink {
	struct lb_loop *loop;
	struct lb_tool_server server;
	struct lb_timer tick;
	struct lb_rate rate;
	uint64_t broken, mismatches;
	bool json;
};

/*
 * The states of a connection:
 *
 *  HELLO --(up)------> RECEIVE --(FIN)--------------> TRAILER --> closed
 *     +----(reverse)-> SEND ----(all sent, or FIN)---> TRAILER
 *     +----(no hello)> DISCARD --(FIN)-------------------------> closed
 */
enum state { HELLO, RECEIVE, SEND, DISCARD, TRAILER };

struct conn {
	struct lb_tool_conn base;
	enum state state;
	union {
		struct lb_throughput_hello hello;
		struct lb_throughput_trailer trailer;
		uint8_t raw[24];
	} wire;
	size_t wire_at; /* bytes of the hello received, or of the trailer sent */
	bool verify;
	uint32_t phase;
	uint64_t bytes, limit, mismatch;
};

/* Shared by all connections: there is one thread, and no data stays here between two events. */
static uint8_t chunk[LB_THROUGHPUT_CHUNK];

static struct sink *sink_of(const struct conn *c)
{
	return lb_container_of(c->base.server, struct sink, server);
}

static void sink_count(struct conn *c, size_t bytes)
{
	c->bytes += bytes;
	sink_of(c)->rate.bytes += bytes;
}

/*
 * The functions for the states return 0, -ENODATA when the connection is complete, or another
 * -errno.
 */

static int sink_send_trailer(struct conn *c)
{
	ssize_t n = send(c->base.watch.fd, c->wire.raw + c->wire_at,
			 sizeof(c->wire.raw) - c->wire_at, MSG_NOSIGNAL);

	if (n < 0)
		return errno == EAGAIN || errno == EINTR ? 0 : -errno;
	c->wire_at += (size_t)n;
	return c->wire_at == sizeof(c->wire.raw) ? -ENODATA : 0;
}

static int sink_start_trailer(struct conn *c)
{
	c->state = TRAILER;
	c->wire_at = 0;
	c->wire.trailer.magic = htobe64(LB_THROUGHPUT_MAGIC);
	c->wire.trailer.bytes = htobe64(c->bytes);
	c->wire.trailer.mismatch = htobe64(c->mismatch);
	return lb_watch_modify(sink_of(c)->loop, &c->base.watch, EPOLLOUT);
}

/* Starts the transfer that the hello in c->wire asks for. */
static int sink_start_transfer(struct conn *c)
{
	const struct lb_throughput_hello hello = c->wire.hello;
	uint32_t flags = be32toh(hello.flags);

	if (be64toh(hello.magic) != LB_THROUGHPUT_MAGIC) {
		c->state = DISCARD;
		sink_count(c, sizeof(hello));
		return 0;
	}
	c->mismatch = LB_THROUGHPUT_MATCHED;
	c->phase = be32toh(hello.phase);
	c->limit = be64toh(hello.bytes);
	c->verify = flags & LB_THROUGHPUT_VERIFY;
	c->state = flags & LB_THROUGHPUT_REVERSE ? SEND : RECEIVE;
	if (c->state == SEND)
		return lb_watch_modify(sink_of(c)->loop, &c->base.watch, EPOLLOUT | EPOLLRDHUP);
	return 0;
}

static int sink_receive_hello(struct conn *c)
{
	ssize_t n = recv(c->base.watch.fd, c->wire.raw + c->wire_at,
			 sizeof(c->wire.raw) - c->wire_at, 0);

	if (n < 0)
		return errno == EAGAIN || errno == EINTR ? 0 : -errno;
	if (n == 0) {
		/* The client sent no hello, or ended in the middle of it. */
		sink_count(c, c->wire_at);
		return -ENODATA;
	}
	c->wire_at += (size_t)n;
	return c->wire_at == sizeof(c->wire.raw) ? sink_start_transfer(c) : 0;
}

static void sink_check(struct conn *c, size_t len)
{
	size_t same;

	if (!c->verify || c->mismatch != LB_THROUGHPUT_MATCHED)
		return;
	same = lb_pattern_match(c->phase + c->bytes, chunk, len);
	if (same == len)
		return;
	c->mismatch = c->bytes + same;
	sink_of(c)->mismatches++;
	fprintf(stderr, "throughput: wrong byte at offset %" PRIu64 " of a connection\n",
		c->mismatch);
}

static int sink_receive(struct conn *c)
{
	for (int i = 0; i < LB_THROUGHPUT_BATCH; i++) {
		ssize_t n = recv(c->base.watch.fd, chunk, sizeof(chunk), 0);

		if (n < 0)
			return errno == EAGAIN || errno == EINTR ? 0 : -errno;
		if (n == 0)
			return c->state == DISCARD ? -ENODATA : sink_start_trailer(c);
		sink_check(c, (size_t)n);
		sink_count(c, (size_t)n);
	}
	return 0;
}

static int sink_transmit(struct conn *c, uint32_t events)
{
	if (events & EPOLLRDHUP)
		return sink_start_trailer(c);
	for (int i = 0; i < LB_THROUGHPUT_BATCH; i++) {
		uint64_t rest = c->limit ? c->limit - c->bytes : sizeof(chunk);
		ssize_t n;

		if (rest == 0)
			return sink_start_trailer(c);
		n = send(c->base.watch.fd, lb_pattern_at(c->phase + c->bytes),
			 rest < sizeof(chunk) ? (size_t)rest : sizeof(chunk), MSG_NOSIGNAL);
		if (n < 0)
			return errno == EAGAIN || errno == EINTR ? 0 : -errno;
		sink_count(c, (size_t)n);
	}
	return 0;
}

static int sink_step(struct conn *c, uint32_t events)
{
	switch (c->state) {
	case HELLO:
		return sink_receive_hello(c);
	case RECEIVE:
	case DISCARD:
		return sink_receive(c);
	case SEND:
		return sink_transmit(c, events);
	case TRAILER:
		return sink_send_trailer(c);
	}
	return -EINVAL;
}

static void sink_on_conn(struct lb_watch *w, uint32_t events)
{
	struct conn *c = lb_container_of(w, struct conn, base.watch);
	int r = sink_step(c, events);

	if (r == 0)
		return;
	if (r != -ENODATA) {
		sink_of(c)->broken++;
		fprintf(stderr, "throughput: connection broke after %" PRIu64 " bytes: %s\n",
			c->bytes, strerror(-r));
	}
	lb_tool_conn_close(&c->base);
}

static void sink_on_tick(struct lb_timer *t)
{
	struct sink *s = lb_container_of(t, struct sink, tick);

	/* Nothing is printed while no source sends. */
	if (!s->json && lb_rate_moved(&s->rate))
		lb_rate_print(&s->rate, lb_clock_ns(), s->server.open);
	else
		s->rate.line_ns = lb_clock_ns();
	lb_timer_start(s->loop, t, 1000);
}

static void sink_print_summary(const struct sink *s)
{
	double seconds = lb_rate_seconds(&s->rate, lb_clock_ns());
	char text[32];

	if (s->json)
		printf("{\"role\":\"sink\",\"connections\":%" PRIu64 ",\"broken\":%" PRIu64
		       ",\"mismatches\":%" PRIu64 ",\"bytes\":%" PRIu64 ",\"seconds\":%.3f}\n",
		       s->server.accepted, s->broken, s->mismatches, s->rate.bytes, seconds);
	else
		printf("%s, %s in %.1f s, %" PRIu64 " broken, %" PRIu64 " with wrong bytes\n",
		       LB_COUNTED(s->server.accepted, "connection"),
		       lb_rate_format((double)s->rate.bytes, text), seconds, s->broken,
		       s->mismatches);
}

static int sink_start(struct sink *s, const struct lb_addr *addr)
{
	int r = lb_tool_loop_new(&s->loop);

	if (r == 0)
		r = lb_tool_server_start(&s->server, s->loop, addr, sizeof(struct conn),
					 sink_on_conn);
	if (r < 0)
		return r;
	lb_rate_start(&s->rate, lb_clock_ns());
	lb_timer_init(&s->tick, sink_on_tick);
	lb_timer_start(s->loop, &s->tick, 1000);
	return 0;
}

int lb_throughput_sink(const struct lb_throughput_opts *o)
{
	struct sink s = {.json = o->json};
	char text[LB_ADDR_STR_MAX];
	int r;

	r = sink_start(&s, &o->addr);
	if (r < 0) {
		fprintf(stderr, "throughput: cannot listen on %s: %s\n",
			lb_addr_format(&o->addr, text), strerror(-r));
	} else {
		fprintf(stderr, "ready: sink on %s\n", lb_addr_format(&o->addr, text));
		r = lb_loop_run(s.loop);
		sink_print_summary(&s);
	}
	lb_tool_server_stop(&s.server);
	lb_loop_free(s.loop);
	if (r < 0)
		return LB_TOOL_SYSTEM;
	return s.mismatches ? LB_TOOL_FAILED : LB_TOOL_OK;
}
