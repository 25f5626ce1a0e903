/* SPDX-License-Identifier: MIT */
/* See tool.h. These functions print nothing: the tools know what an error means, and report it. */
#include "tools/common/tool.h"

#include <cap-ng.h>
#include <ctype.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>

#include "base/cleanup.h"
#include "base/shortage.h"

#define ACCEPT_BATCH    64
#define ACCEPT_PAUSE_MS 100

int lb_tool_listen(const struct lb_addr *addr)
{
	LB_AUTO_CLOSE int fd = -1;
	const int one = 1;

	fd = socket(addr->sa.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -errno;
	if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) < 0)
		return -errno;
	if (addr->sa.sa_family == AF_INET6 &&
	    setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &one, sizeof(one)) < 0)
		return -errno;
	if (bind(fd, &addr->sa, lb_addr_len(addr)) < 0)
		return -errno;
	if (listen(fd, SOMAXCONN) < 0)
		return -errno;
	return LB_TAKE_FD(fd);
}

bool lb_tool_use_net_admin(void)
{
	return !capng_get_caps_process() &&
	       !capng_update(CAPNG_ADD, CAPNG_EFFECTIVE, CAP_NET_ADMIN) &&
	       !capng_apply(CAPNG_SELECT_CAPS);
}

void lb_tool_close(struct lb_loop *loop, struct lb_watch *w)
{
	int fd = w->fd;

	if (fd < 0)
		return;
	lb_watch_remove(loop, w);
	close(fd);
}

static void tool_conn_free(struct lb_task *t)
{
	struct lb_tool_conn *c = lb_container_of(t, struct lb_tool_conn, free);

	free(c->buffer);
	free(c);
}

void lb_tool_conn_close(struct lb_tool_conn *c)
{
	lb_tool_close(c->server->loop, &c->watch);
	lb_list_remove(&c->node);
	c->server->open--;
	/* An event of this loop iteration may still point to the connection. */
	lb_loop_defer(c->server->loop, &c->free, tool_conn_free);
}

/* Takes over <fd>. */
static void tool_conn_new(struct lb_tool_server *s, int fd)
{
	struct lb_tool_conn *c = calloc(1, s->conn_size);
	const int one = 1;

	/* A failure is harmless: TCP_NODELAY only affects latency. */
	(void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
	if (!c || lb_watch_add(s->loop, &c->watch, fd, EPOLLIN, s->on_conn) < 0) {
		free(c);
		close(fd);
		return;
	}
	c->server = s;
	lb_list_append(&s->conns, &c->node);
	s->open++;
	s->accepted++;
}

static void tool_on_listen(struct lb_watch *w, uint32_t events)
{
	struct lb_tool_server *s = lb_container_of(w, struct lb_tool_server, watch);

	for (int i = 0; i < ACCEPT_BATCH; i++) {
		int fd = accept4(w->fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);

		if (fd < 0 && lb_is_own_shortage(-errno)) {
			/* The listener stays readable, so the loop would spin. */
			(void)lb_watch_modify(s->loop, w, 0);
			lb_timer_start(s->loop, &s->pause, ACCEPT_PAUSE_MS);
		}
		if (fd < 0)
			return;
		tool_conn_new(s, fd);
	}
}

static void tool_on_pause_over(struct lb_timer *t)
{
	struct lb_tool_server *s = lb_container_of(t, struct lb_tool_server, pause);

	(void)lb_watch_modify(s->loop, &s->watch, EPOLLIN);
}

int lb_tool_server_start(struct lb_tool_server *s, struct lb_loop *loop, const struct lb_addr *addr,
			 size_t conn_size, lb_watch_fn on_conn)
{
	int fd = lb_tool_listen(addr), r;

	if (fd < 0)
		return fd;
	*s = (struct lb_tool_server){
		.loop = loop, .watch.fd = -1, .conn_size = conn_size, .on_conn = on_conn};
	lb_list_init(&s->conns);
	lb_timer_init(&s->pause, tool_on_pause_over);
	r = lb_watch_add(loop, &s->watch, fd, EPOLLIN, tool_on_listen);
	if (r < 0)
		close(fd);
	return r;
}

void lb_tool_server_stop(struct lb_tool_server *s)
{
	if (!s->loop)
		return;
	lb_timer_stop(s->loop, &s->pause);
	lb_tool_close(s->loop, &s->watch);
	while (!lb_list_empty(&s->conns))
		lb_tool_conn_close(lb_container_of(s->conns.next, struct lb_tool_conn, node));
}

int lb_tool_parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *ret)
{
	unsigned long long value;
	char *end;

	/* strtoull() accepts blanks and a sign before the number; this function does not. */
	if (!isdigit((unsigned char)text[0]))
		return -EINVAL;
	errno = 0;
	value = strtoull(text, &end, 10);
	if (errno || *end || value < min || value > max)
		return -EINVAL;
	*ret = value;
	return 0;
}

int lb_tool_parse_size(const char *text, uint64_t *ret)
{
	static const struct {
		const char *name;
		uint64_t bytes;
	} units[] = {
		{"", 1},
		{"B", 1},
		{"KB", 1000},
		{"MB", 1000000},
		{"GB", 1000000000},
		{"KiB", 1ull << 10},
		{"MiB", 1ull << 20},
		{"GiB", 1ull << 30},
	};
	unsigned long long value;
	char *end;

	if (!isdigit((unsigned char)text[0]))
		return -EINVAL;
	errno = 0;
	value = strtoull(text, &end, 10);
	if (errno || value == 0)
		return -EINVAL;
	for (size_t i = 0; i < LB_ARRAY_SIZE(units); i++) {
		if (strcmp(end, units[i].name) != 0)
			continue;
		if (value > UINT64_MAX / units[i].bytes)
			return -EINVAL;
		*ret = value * units[i].bytes;
		return 0;
	}
	return -EINVAL;
}

static struct lb_loop *stop_loop;

static void tool_on_signal(struct lb_watch *w, uint32_t events)
{
	struct signalfd_siginfo info;

	if (read(w->fd, &info, sizeof(info)) == sizeof(info))
		lb_loop_stop(stop_loop);
}

int lb_tool_loop_new(struct lb_loop **loop)
{
	static struct lb_watch watch = {.fd = -1};
	LB_AUTO_CLOSE int fd = -1;
	sigset_t set;
	int r = lb_loop_new(loop);

	if (r < 0)
		return r;
	sigemptyset(&set);
	sigaddset(&set, SIGINT);
	sigaddset(&set, SIGTERM);
	if (sigprocmask(SIG_BLOCK, &set, NULL) < 0)
		return -errno;
	if (signal(SIGPIPE, SIG_IGN) == SIG_ERR)
		return -errno;
	fd = signalfd(-1, &set, SFD_NONBLOCK | SFD_CLOEXEC);
	if (fd < 0)
		return -errno;
	stop_loop = *loop;
	r = lb_watch_add(*loop, &watch, fd, EPOLLIN, tool_on_signal);
	if (r < 0)
		return r;
	(void)LB_TAKE_FD(fd);
	return 0;
}
