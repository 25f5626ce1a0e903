/* SPDX-License-Identifier: MIT */
/* The sockets that clients send to. See udp.h. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "config/listen.h"
#include "host/bound.h"
#include "udp/internal.h"
#include "udp/nat/prepare.h"
#include "udp/range.h"
#include "udp/report.h"

/* So long a listener is not read while its datagrams have to wait. */
#define HELD_MS    1u
#define STOPPED_MS 1000u
/* Most batches that are read from a listener before it is closed. */
#define LAST_BATCHES 256u

static int listener_set(int fd, int level, int name, int value)
{
	return setsockopt(fd, level, name, &value, sizeof(value)) ? -errno : 0;
}

/* Returns a socket at <addr>, or -errno. IPv6 needs <freebind> for addresses of a local prefix. */
static int listener_bind(const struct lb_addr *addr, bool shared, bool beside, bool freebind)
{
	LB_AUTO_CLOSE int fd =
		socket(addr->sa.sa_family, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	const struct lb_udp_socket s = {fd, addr->sa.sa_family};

	/* A datagram that comes before the socket is prepared would lack its destination. */
	if (fd < 0 || lb_udp_socket_prepare(s) ||
	    (freebind && listener_set(fd, SOL_IP, IP_FREEBIND, 1)) ||
	    (shared && listener_set(fd, SOL_SOCKET, SO_REUSEPORT, 1)) ||
	    (s.family == AF_INET6 && listener_set(fd, SOL_IPV6, IPV6_V6ONLY, 1)) ||
	    listener_set(fd, SOL_SOCKET, SO_REUSEADDR, beside) ||
	    bind(fd, &addr->sa, lb_addr_len(addr)) || listener_set(fd, SOL_SOCKET, SO_REUSEADDR, 0))
		return -errno;
	return LB_TAKE_FD(fd);
}

/* The socket keeps SO_REUSEADDR, because those of further flows come beside it. */
int lb_udp_listener_bind_beside(const struct lb_udp_listener *l, const struct lb_addr *own)
{
	const struct lb_udp_port *port = lb_udp_ports_find(l->udp->ports, lb_addr_port(own));
	int beside = port && lb_udp_is_by_range(l, own) ? port->socket.fd : l->socket.fd, fd;

	lb_udp_range_yield(l->udp, lb_addr_port(own));
	(void)listener_set(beside, SOL_SOCKET, SO_REUSEADDR, 1);
	fd = listener_bind(own, l->shared, true, true);
	(void)listener_set(beside, SOL_SOCKET, SO_REUSEADDR, 0);
	if (fd >= 0)
		(void)listener_set(fd, SOL_SOCKET, SO_REUSEADDR, 1);
	return fd;
}

static void listener_on_waited(struct lb_timer *t)
{
	struct lb_udp_listener *l = lb_container_of(t, struct lb_udp_listener, wait);

	lb_udp_watch_resume(l->udp->loop, &l->watch);
}

/* Questions that would get no answer stay in the socket, for a daemon that inherits it. */
static bool listener_is_done(const struct lb_udp_listener *l)
{
	return l->udp->finish_ns && lb_udp_counts_answers(l->rule);
}

bool lb_udp_listener_waits(struct lb_udp_listener *l)
{
	bool done = listener_is_done(l);

	/* While the rule is held, flows of the old backend have yet to end. */
	if (!done && !lb_select_is_held(l->rule->select))
		return false;
	lb_udp_watch_pause(l->udp->loop, &l->watch);
	if (!l->wait.armed)
		lb_timer_start(l->udp->loop, &l->wait, done ? STOPPED_MS : HELD_MS);
	return true;
}

int lb_udp_listener_new(struct lb_udp_listener **ret, const struct lb_rule *rule,
			const struct lb_addr *addr, int fd)
{
	const struct lb_udp_socket socket = {fd, addr->sa.sa_family};
	int err = lb_udp_socket_prepare(socket);
	struct lb_udp_listener *l;

	if (err)
		return err;
	lb_udp_socket_serve_many(socket);
	lb_udp_socket_mark(socket);
	/* Without it, IPv6 sends from no address of a local prefix (`ip route add local`). */
	if (socket.family == AF_INET6)
		(void)listener_set(fd, SOL_IP, IP_FREEBIND, 1);
	l = calloc(1, sizeof(*l));
	if (!l)
		return -ENOMEM;
	l->rule = rule;
	l->addr = *addr;
	l->socket = socket;
	l->overflows = lb_udp_overflows_of(fd);
	lb_timer_init(&l->wait, listener_on_waited);
	*ret = l;
	return 0;
}

int lb_udp_listener_open(struct lb_udp_listener **ret, struct lb_udp *u, struct lb_bound *bound,
			 const struct lb_rule *rule, const struct lb_addr *addr, bool shared)
{
	const struct lb_udp_port *port = u ? lb_udp_ports_find(u->ports, lb_addr_port(addr)) : NULL;
	int beside, fd, err;

	if (u) {
		lb_udp_close_flow_sockets(u, lb_addr_port(addr));
		lb_udp_range_yield(u, lb_addr_port(addr));
	}
	beside = lb_bound_make_room(bound, addr, !shared && !port);
	if (beside < 0)
		return beside;
	/* The flows of this port give way, but bind(2) needs SO_REUSEADDR at both sockets. */
	if (port)
		(void)listener_set(port->socket.fd, SOL_SOCKET, SO_REUSEADDR, 1);
	fd = listener_bind(addr, shared, beside || port, false);
	if (port)
		(void)listener_set(port->socket.fd, SOL_SOCKET, SO_REUSEADDR, 0);
	if (beside)
		lb_bound_close_up(bound, addr);
	if (fd < 0)
		return fd;
	err = lb_udp_listener_new(ret, rule, addr, fd);
	if (err) {
		close(fd);
		return err;
	}
	(*ret)->shared = shared;
	(*ret)->is_own = true;
	lb_bound_add(bound, addr, fd);
	return 0;
}

void lb_udp_listener_unshare(struct lb_udp_listener *l)
{
	(void)listener_set(l->socket.fd, SOL_SOCKET, SO_REUSEPORT, 0);
	l->shared = false;
}

void lb_udp_listener_free(struct lb_udp_listener **pl)
{
	if (*pl)
		close((*pl)->socket.fd);
	free(LB_TAKE_PTR(*pl));
}

/* Undoes listener_refuse(), also that of a daemon that had the socket before. */
static void listener_admit_all(int fd)
{
	struct lb_addr peer;
	socklen_t len = sizeof(peer);

	if (!getpeername(fd, &peer.sa, &len))
		(void)connect(fd, &(struct sockaddr){.sa_family = AF_UNSPEC}, sizeof(peer.sa));
}

void lb_udp_expect_successor(struct lb_udp *u)
{
	lb_list_for_each (node, &u->listeners)
		listener_admit_all(lb_container_of(node, struct lb_udp_listener, node)->socket.fd);
	lb_udp_close_flow_sockets(u, 0);
	lb_udp_ports_offer(u->ports, true);
	lb_udp_range_offer_outlets(u, true);
}

void lb_udp_disown_listeners(struct lb_udp *u)
{
	lb_list_for_each (node, &u->listeners)
		lb_container_of(node, struct lb_udp_listener, node)->is_own = false;
}

int lb_udp_listen(struct lb_udp *u, struct lb_udp_listener **pl)
{
	struct lb_udp_listener *l = *pl, **first = &u->by_port[lb_addr_port(&l->addr)];
	struct lb_udp_port *port = lb_udp_ports_find(u->ports, lb_addr_port(&l->addr));
	int err = lb_watch_add(u->loop, &l->watch, l->socket.fd, EPOLLIN, lb_udp_on_listener);

	if (err)
		return err;
	if (port)
		port->yielded = true;
	listener_admit_all(l->socket.fd);
	l->udp = u;
	l->next = *first;
	*first = LB_TAKE_PTR(*pl);
	lb_list_append(&u->listeners, &l->node);
	if (lb_config_wide_at(l->rule->config, &l->addr))
		lb_udp_ranges_follow(u);
	return 0;
}

bool lb_udp_listens_at(const struct lb_udp *u, const struct lb_addr *addr)
{
	const struct lb_udp_listener *l = u->by_port[lb_addr_port(addr)];

	while (l && !lb_addr_equal(&l->addr, addr))
		l = l->next;
	return l;
}

void lb_udp_visit_listeners(struct lb_udp *u,
			    void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg)
{
	lb_list_for_each (node, &u->listeners) {
		const struct lb_udp_listener *l =
			lb_container_of(node, struct lb_udp_listener, node);

		fn(arg, &l->addr, l->socket.fd);
	}
}

static void listener_free_closed(struct lb_task *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, free_closed);

	for (struct lb_list *node = u->closed.next; node != &u->closed;) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		node = node->next;
		free(l);
	}
	lb_list_init(&u->closed);
}

static void listener_close(struct lb_udp_listener *l)
{
	struct lb_udp_listener **link = &l->udp->by_port[lb_addr_port(&l->addr)];

	while (*link != l)
		link = &(*link)->next;
	*link = l->next;
	lb_list_remove(&l->node);
	lb_udp_range_forget(l);
	lb_timer_stop(l->udp->loop, &l->wait);
	lb_watch_remove(l->udp->loop, &l->watch);
	close(l->socket.fd);
	lb_list_append(&l->udp->closed, &l->node);
	lb_loop_defer(l->udp->loop, &l->udp->free_closed, listener_free_closed);
}

/* Datagrams that have come in time are forwarded, as TCP accepts the clients in a backlog. */
static void listener_read_rest(struct lb_udp_listener *l)
{
	for (uint32_t i = 0; i < LAST_BATCHES && !l->udp->paused; i++) {
		if (recv(l->socket.fd, NULL, 0, MSG_PEEK) < 0)
			break;
		(void)lb_udp_read_listener(l, LB_UDP_BATCH);
	}
	lb_udp_io_flush(l->udp->io);
}

/* A connected socket gets only what its peer sends, here itself. It can still send to anybody. */
static void listener_refuse(struct lb_udp_listener *l)
{
	if (l->is_own)
		(void)connect(l->socket.fd, &l->addr.sa, lb_addr_len(&l->addr));
}

/* Returns the listener of <e> if it leaves, and the flow needs a socket in its place. */
static struct lb_udp_listener *listener_leaving(const struct lb_udp_entry *e)
{
	const struct lb_addr own = lb_udp_own_of(lb_udp_flow_of(e));
	struct lb_udp_listener *l = lb_udp_listener_at(e->udp, &own);

	if (!l || !l->leaves || e->socket)
		return NULL;
	return lb_udp_is_needed(e, lb_loop_now_ns(e->udp->loop)) ? l : NULL;
}

/* A listener stays in its group if a conversation gets no socket, and so depends on it. */
void lb_udp_listeners_leave_group(struct lb_udp *u)
{
	lb_list_for_each (node, &u->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		l->leaves = l->shared && !u->paused && lb_udp_has_conversations(l->rule);
	}
	lb_list_for_each (node, &u->open) {
		struct lb_udp_entry *e = lb_container_of(node, struct lb_udp_entry, node);
		struct lb_udp_listener *l = listener_leaving(e);

		if (l)
			l->leaves = lb_udp_flow_socket_open(e, l);
	}
	lb_list_for_each (node, &u->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		if (l->leaves)
			listener_refuse(l);
	}
}

void lb_udp_listeners_refuse_questions(struct lb_udp *u)
{
	lb_list_for_each (node, &u->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		if (!lb_udp_counts_answers(l->rule))
			continue;
		listener_refuse(l);
		listener_read_rest(l);
	}
}

/* Lets the flows drain whose address has no listener from now on, oldest first. */
static void listener_keep_flows(struct lb_udp *u,
				bool (*covers)(const struct lb_addr *addr, void *arg), void *arg)
{
	lb_list_for_each (node, &u->open) {
		struct lb_udp_entry *e = lb_container_of(node, struct lb_udp_entry, node);
		const struct lb_addr own = lb_udp_own_of(lb_udp_flow_of(e));
		const struct lb_udp_listener *l = lb_udp_listener_at(u, &own);

		if (l && (l->leaves || lb_udp_is_by_range(l, &own)) && !e->socket &&
		    !covers(&own, arg) && lb_udp_is_needed(e, lb_loop_now_ns(u->loop)))
			(void)lb_udp_flow_socket_open(e, l);
	}
}

void lb_udp_hand_listeners(struct lb_udp *u,
			   const struct lb_rule *(*next)(const struct lb_addr *addr, void *arg),
			   bool (*covers)(const struct lb_addr *addr, void *arg), void *arg)
{
	bool any_leaves = false;

	lb_udp_io_flush(u->io);
	lb_udp_close_stocks(u);
	lb_udp_count_overflows(u);
	lb_list_for_each (node, &u->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);
		const struct lb_rule *rule = next(&l->addr, arg);

		l->leaves = !rule;
		/* A range may shrink. */
		any_leaves |= l->leaves || lb_udp_range_at(u, &l->addr);
		if (rule)
			l->rule = rule;
		else
			listener_read_rest(l);
	}
	if (any_leaves && !u->paused)
		listener_keep_flows(u, covers, arg);
	for (struct lb_list *node = u->listeners.next; node != &u->listeners;) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		node = node->next;
		if (!l->leaves)
			continue;
		listener_read_rest(l);
		listener_close(l);
	}
	lb_udp_ranges_follow(u);
}

void lb_udp_listeners_close(struct lb_udp *u)
{
	lb_udp_close_flow_sockets(u, 0);
	lb_udp_io_flush(u->io);
	lb_udp_close_stocks(u);
	while (!lb_list_empty(&u->listeners)) {
		struct lb_udp_listener *l =
			lb_container_of(u->listeners.next, struct lb_udp_listener, node);

		if (u->finish_ns && !listener_is_done(l)) {
			listener_refuse(l);
			listener_read_rest(l);
		}
		listener_close(l);
	}
}

void lb_udp_listeners_fini(struct lb_udp *u)
{
	lb_loop_again_cancel(u->loop, &u->free_closed);
	listener_free_closed(&u->free_closed);
}

struct lb_udp_listener *lb_udp_listener_at(struct lb_udp *u, const struct lb_addr *own)
{
	struct lb_udp_listener *any = NULL;

	for (struct lb_udp_listener *l = u->by_port[lb_addr_port(own)]; l; l = l->next) {
		if (lb_addr_equal(&l->addr, own))
			return l;
		if (l->addr.sa.sa_family == own->sa.sa_family && lb_addr_is_any(&l->addr))
			any = l;
	}
	return any ?: lb_udp_range_at(u, own);
}
