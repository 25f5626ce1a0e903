/* SPDX-License-Identifier: MIT */
/*
 * See accept.h. This file must never accept a connection that cannot be served, nor spin when it
 * cannot accept.
 */
#include "tcp/session/accept.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "base/shortage.h"
#include "host/listening.h"
#include "kernel/migrate.h"

#define BACKLOG     4096 /* the kernel takes net.core.somaxconn if that is less */
#define ACCEPTS_MAX 64   /* per event-loop iteration: established flows get their share */
#define RETRY_MS    100
/* Up to this lb_loop_load(), a worker accepts one client in an iteration. */
#define LIGHT_LOAD 3u

/* Set by lb_accept_share() before any thread runs. */
static bool accept_shares;
static int accept_migrate_fd = -1;

void lb_accept_share(int migrate_fd)
{
	accept_shares = true;
	accept_migrate_fd = migrate_fd;
}

/* Accepted connections inherit these options from a listener, which saves system calls for each. */
static int accept_set_options(int fd)
{
	const int one = 1;

	if (setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)) ||
	    setsockopt(fd, SOL_SOCKET, SO_OOBINLINE, &one, sizeof(one)) ||
	    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)))
		return -errno;
	return 0;
}

static int accept_bind_and_listen(int fd, const struct lb_addr *addr, bool reuseport, bool nonlocal)
{
	const int one = 1;
	int err = accept_set_options(fd);

	if (err)
		return err;
	if (reuseport && setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &one, sizeof(one)))
		return -errno;
	if (addr->sa.sa_family == AF_INET6 &&
	    setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &one, sizeof(one)))
		return -errno;
	/* This option holds for IPv6 sockets too. */
	if (nonlocal && setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &one, sizeof(one)))
		return -errno;
	if (bind(fd, &addr->sa, lb_addr_len(addr)))
		return -errno;
	if (reuseport && listen(fd, BACKLOG))
		return -errno;
	return 0;
}

/*
 * Checks whether another process listens at <addr>. If that process has the same user and
 * SO_REUSEPORT, the kernel would silently share the port. Returns 0 or -errno.
 *
 * A socket without SO_REUSEPORT cannot be bound beside such a listener. Nor can it be bound beside
 * a connection that lost its SO_REUSEADDR when a daemon was killed (tcp/table/repair.c: leaving
 * repair mode clears the option). Such a connection does no harm, so only a listener counts.
 */
static int accept_look_for_others(const struct lb_addr *addr, bool nonlocal)
{
	LB_AUTO_CLOSE int probe = socket(addr->sa.sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	bool listens = true;
	int err;

	if (probe < 0)
		return -errno;
	err = accept_bind_and_listen(probe, addr, false, nonlocal);
	if (err == -EADDRINUSE && !lb_listening_find(addr, &listens) && !listens)
		return 0;
	return err;
}

int lb_accept_open(const struct lb_addr *addr, bool exclusive, bool nonlocal)
{
	LB_AUTO_CLOSE int fd = -1;
	int err;

	fd = socket(addr->sa.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -errno;
	if (exclusive && !accept_shares) {
		err = accept_look_for_others(addr, nonlocal);
		if (err)
			return err;
	}
	err = accept_bind_and_listen(fd, addr, true, nonlocal);
	if (!err && accept_migrate_fd >= 0)
		err = lb_migrate_attach(accept_migrate_fd, fd);
	return err ? err : LB_TAKE_FD(fd);
}

/* Whether <fd> is bound to [::] without IPV6_V6ONLY, which cannot be changed after bind(2). */
static bool accept_takes_both_families(int fd)
{
	struct lb_addr addr = {0};
	socklen_t len = sizeof(addr), size = sizeof(int);
	int only = 0;

	return !getsockname(fd, &addr.sa, &len) && addr.sa.sa_family == AF_INET6 &&
	       lb_addr_is_any(&addr) &&
	       (getsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &only, &size) || !only);
}

int lb_accept_adopt_any(int fd)
{
	int flags = fcntl(fd, F_GETFL);

	if (accept_takes_both_families(fd))
		return -EAFNOSUPPORT;
	if (flags < 0 || fcntl(fd, F_SETFL, flags | O_NONBLOCK) || fcntl(fd, F_SETFD, FD_CLOEXEC))
		return -errno;
	return 0;
}

int lb_accept_adopt(int fd)
{
	const int one = 1;
	int err = lb_accept_adopt_any(fd) ?: accept_set_options(fd);

	if (err)
		return err;
	/*
	 * SO_REUSEPORT is set after bind(2), but the other workers' sockets can still be bound
	 * beside this one. The kernel checks the option's current value, and creates the reuseport
	 * group when the second socket is added (6.1: inet_csk_bind_conflict, reuseport_add_sock).
	 */
	return setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &one, sizeof(one)) ? -errno : 0;
}

static void accept_pause_accepting(struct lb_acceptor *a, const char *cause)
{
	struct lb_loop *loop = a->env->carrier.loop;

	if (!a->paused) {
		a->paused = true;
		(void)lb_watch_modify(loop, &a->watch, 0);
		if (!__atomic_fetch_add(&a->env->limits->paused, 1, __ATOMIC_RELAXED))
			lb_warn("accepting paused: %s; clients wait in the backlog", cause);
	}
	lb_timer_start(loop, &a->retry, RETRY_MS);
}

static void accept_resume(struct lb_acceptor *a)
{
	if (!a->paused)
		return;
	a->paused = false;
	lb_timer_stop(a->env->carrier.loop, &a->retry);
	(void)lb_watch_modify(a->env->carrier.loop, &a->watch, EPOLLIN);
	if (!__atomic_sub_fetch(&a->env->limits->paused, 1, __ATOMIC_RELAXED))
		lb_info("accepting again");
}

static bool accept_has_descriptors(struct lb_acceptor *a)
{
	uint64_t sessions = a->env->account.counters[a->rule->index].open_sessions;

	if (lb_fd_budget_allows_client(&a->env->limits->fds, sessions))
		return true;
	/* A client needs descriptors more than idle pipes do. */
	lb_pipe_pool_fini(&a->env->carrier.pipes);
	return lb_fd_budget_allows_client(&a->env->limits->fds, sessions);
}

/* Accepts up to <most> clients. Returns true when more may be accepted at once. */
static bool accept_clients(struct lb_acceptor *a, int most)
{
	if (a->env->carrier.grafts)
		lb_segments_follow(a->rule->pool, a->watch.fd, &a->segments);
	for (int i = 0; i < most; i++) {
		struct lb_addr client;
		socklen_t len = sizeof(client);
		int fd;

		if (!accept_has_descriptors(a)) {
			accept_pause_accepting(a, "as many sessions as descriptors allow");
			return false;
		}
		fd = accept4(a->watch.fd, &client.sa, &len, SOCK_NONBLOCK | SOCK_CLOEXEC);
		if (fd >= 0) {
			lb_session_new(a->env, a->rule, fd, &client, false);
		} else if (errno == EAGAIN) {
			accept_resume(a);
			return false;
		} else if (lb_is_own_shortage(-errno)) {
			accept_pause_accepting(a, strerror(errno));
			return false;
		}
		/*
		 * Any other error concerns only this one connection, which failed before it was
		 * accepted (ECONNABORTED and others, see accept(2)).
		 */
	}
	return true;
}

bool lb_accept_admit(struct lb_acceptor *a, int fd, const struct lb_addr *client)
{
	if (!accept_has_descriptors(a) || accept_set_options(fd))
		return false;
	lb_session_new(a->env, a->rule, fd, client, true);
	return true;
}

/*
 * A few events can keep a worker busy with TLS handshakes. Their clients must then wait in the
 * handshake row and not in the backlog, which serves the oldest first even if they have left.
 */
static bool accept_has_little_to_do(const struct lb_flow_env *env)
{
	const struct lb_handshake_row *row = &env->handshakes;

	return lb_loop_load(env->carrier.loop) <= LIGHT_LOAD &&
	       lb_loop_now_ns(env->carrier.loop) - row->turn_ns >
		       row->spent_ns + LB_HANDSHAKE_TURN_NS;
}

/*
 * An accept(2) that finds no client has made and freed a socket. A worker with little to do rather
 * lets epoll tell whether there is another one.
 */
static void accept_on_connection(struct lb_watch *w, uint32_t events)
{
	struct lb_acceptor *a = lb_container_of(w, struct lb_acceptor, watch);

	(void)accept_clients(a, accept_has_little_to_do(a->env) ? 1 : ACCEPTS_MAX);
}

/* A pause lasts until the backlog is empty, so that the log has two lines for it. */
static void accept_on_retry(struct lb_timer *t)
{
	struct lb_acceptor *a = lb_container_of(t, struct lb_acceptor, retry);

	if (accept_clients(a, ACCEPTS_MAX))
		lb_timer_start(a->env->carrier.loop, t, 0);
}

int lb_accept_start(struct lb_acceptor *a, struct lb_flow_env *env, const struct lb_rule *rule,
		    int fd)
{
	*a = (struct lb_acceptor){.env = env, .rule = rule, .watch.fd = -1};
	lb_timer_init(&a->retry, accept_on_retry);
	return lb_watch_add(env->carrier.loop, &a->watch, fd, EPOLLIN, accept_on_connection);
}

void lb_accept_drain(struct lb_acceptor *a)
{
	bool more = a->watch.fd >= 0;

	for (int i = 0; i < BACKLOG / ACCEPTS_MAX && more; i++)
		more = accept_clients(a, ACCEPTS_MAX);
}

void lb_accept_freeze(struct lb_acceptor *a, bool on)
{
	if (!a->paused)
		(void)lb_watch_modify(a->env->carrier.loop, &a->watch, on ? 0 : EPOLLIN);
	else if (on)
		lb_timer_stop(a->env->carrier.loop, &a->retry);
	else
		lb_timer_start(a->env->carrier.loop, &a->retry, 0);
}

void lb_accept_stop(struct lb_acceptor *a)
{
	int fd = a->watch.fd;

	if (fd < 0)
		return;
	lb_timer_stop(a->env->carrier.loop, &a->retry);
	if (a->paused)
		__atomic_fetch_sub(&a->env->limits->paused, 1, __ATOMIC_RELAXED);
	lb_watch_remove(a->env->carrier.loop, &a->watch);
	close(fd);
}
