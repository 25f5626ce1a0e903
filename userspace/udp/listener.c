/* SPDX-License-Identifier: MIT */
/* The sockets that clients send to. See udp.h. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/hidden.h"
#include "config/listen.h"
#include "host/bound.h"
#include "host/source_port.h"
#include "udp/internal.h"
#include "udp/range.h"
#include "udp/report.h"
#include "udp/shard.h"
#include "udp/turn.h"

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
	const struct lb_udp_port *port = lb_udp_ports_find(l->reader->ports, lb_addr_port(own));
	int beside = port && lb_udp_is_by_range(l, own) ? port->socket.fd : l->socket.fd, fd;

	/* The rule has promised to leave its port to other programs. */
	if (l->via)
		return -EADDRINUSE;
	lb_udp_range_yield(l->reader, lb_addr_port(own));
	(void)listener_set(beside, SOL_SOCKET, SO_REUSEADDR, 1);
	fd = listener_bind(own, l->shared, true, true);
	(void)listener_set(beside, SOL_SOCKET, SO_REUSEADDR, 0);
	if (fd >= 0)
		(void)listener_set(fd, SOL_SOCKET, SO_REUSEADDR, 1);
	return fd;
}

void lb_udp_listener_watch(struct lb_udp_listener *l)
{
	if (lb_watch_add(l->reader->loop, &l->watch, l->socket.fd, EPOLLIN, lb_udp_on_listener))
		lb_timer_start(l->reader->loop, &l->wait, HELD_MS);
}

void lb_udp_listener_unwatch(struct lb_udp_listener *l)
{
	lb_timer_stop(l->reader->loop, &l->wait);
	lb_watch_remove(l->reader->loop, &l->watch);
}

static void listener_on_waited(struct lb_timer *t)
{
	struct lb_udp_listener *l = lb_container_of(t, struct lb_udp_listener, wait);

	if (l->watch.fn)
		lb_udp_watch_resume(l->reader->loop, &l->watch);
	else
		lb_udp_listener_watch(l);
}

/* Questions that would get no answer stay in the socket, for a daemon that inherits it. */
static bool listener_is_done(const struct lb_udp_listener *l)
{
	return l->reader->common->finish_ns && lb_udp_counts_answers(l->rule);
}

bool lb_udp_listener_waits(struct lb_udp_listener *l)
{
	bool done = listener_is_done(l);

	/* While the rule is held, flows of the old backend have yet to end. */
	if (!done && !lb_select_is_held(l->rule->select) && !lb_udp_inboxes_are_full(l->reader))
		return false;
	lb_udp_watch_pause(l->reader->loop, &l->watch);
	if (!l->wait.armed)
		lb_timer_start(l->reader->loop, &l->wait, done ? STOPPED_MS : HELD_MS);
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
	l->via = lb_hidden_port(fd, NULL);
	l->overflows = lb_udp_overflows_of(fd);
	lb_timer_init(&l->wait, listener_on_waited);
	*ret = l;
	return 0;
}

/* Binds a listener where the local <port> has a socket, or NULL. Returns the socket or -errno. */
static int listener_bind_at(struct lb_bound *bound, const struct lb_addr *addr, bool shared,
			    bool nonlocal, const struct lb_udp_port *port)
{
	int beside = lb_bound_make_room(bound, addr, !shared && !port), fd;

	if (beside < 0)
		return beside;
	/* The flows of this port give way, but bind(2) needs SO_REUSEADDR at both sockets. */
	if (port)
		(void)listener_set(port->socket.fd, SOL_SOCKET, SO_REUSEADDR, 1);
	fd = listener_bind(addr, shared, beside || port, nonlocal);
	if (port)
		(void)listener_set(port->socket.fd, SOL_SOCKET, SO_REUSEADDR, 0);
	if (beside)
		lb_bound_close_up(bound, addr);
	return fd;
}

static int listener_bind_among_ports(struct lb_udp *u, struct lb_bound *bound,
				     const struct lb_addr *addr, bool shared, bool nonlocal)
{
	LB_UDP_LOCKED(lb_udp_ports_lock(u->ports));

	return listener_bind_at(bound, addr, shared, nonlocal,
				lb_udp_ports_find(u->ports, lb_addr_port(addr)));
}

int lb_udp_listener_open(struct lb_udp_listener **ret, struct lb_udp *u, struct lb_bound *bound,
			 const struct lb_rule *rule, const struct lb_addr *addr, bool shared,
			 bool nonlocal)
{
	int fd, err;

	if (u) {
		lb_udp_close_flow_sockets(u, lb_addr_port(addr));
		lb_udp_range_yield(u, lb_addr_port(addr));
	}
	fd = u ? listener_bind_among_ports(u, bound, addr, shared, nonlocal)
	       : listener_bind_at(bound, addr, shared, nonlocal, NULL);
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

int lb_udp_listener_open_hidden(struct lb_udp_listener **ret, const struct lb_rule *rule,
				const struct lb_addr *addr, uint16_t via)
{
	struct lb_addr at;
	int err = lb_hidden_find(SOCK_DGRAM, addr->sa.sa_family, via, &at);
	LB_AUTO_CLOSE int fd = err ?: listener_bind(&at, false, false, true);

	if (fd < 0)
		return fd;
	err = lb_hidden_label(fd, addr) ?: lb_source_port_set(fd, lb_addr_port(addr));
	err = err ?: lb_udp_listener_new(ret, rule, addr, fd);
	if (!err)
		(void)LB_TAKE_FD(fd);
	return err;
}

int lb_udp_listener_fd(const struct lb_udp_listener *l)
{
	return l->socket.fd;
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
	lb_list_for_each (node, &u->common->listeners)
		listener_admit_all(lb_container_of(node, struct lb_udp_listener, node)->socket.fd);
	lb_udp_close_flow_sockets(u, 0);
	lb_udp_ports_offer(u->ports, true);
	lb_udp_range_offer_outlets(u, true);
}

void lb_udp_disown_listeners(struct lb_udp *u)
{
	lb_list_for_each (node, &u->common->listeners)
		lb_container_of(node, struct lb_udp_listener, node)->is_own = false;
}

int lb_udp_listen(struct lb_udp *u, struct lb_udp_listener **pl)
{
	LB_UDP_BARRIER(u);
	struct lb_udp_listener *l = *pl, **first = &u->common->by_port[lb_addr_port(&l->addr)];
	struct lb_udp_port *port = lb_udp_ports_find(u->ports, lb_addr_port(&l->addr));
	int err = lb_watch_add(u->loop, &l->watch, l->socket.fd, EPOLLIN, lb_udp_on_listener);

	if (err)
		return err;
	if (port)
		port->yielded = true;
	listener_admit_all(l->socket.fd);
	l->reader = u;
	lb_udp_turn_judge(l);
	l->next = *first;
	*first = LB_TAKE_PTR(*pl);
	lb_list_append(&u->common->listeners, &l->node);
	if (lb_config_wide_at(l->rule->config, &l->addr))
		lb_udp_ranges_follow(u);
	return 0;
}

bool lb_udp_listens_at(const struct lb_udp *u, const struct lb_addr *addr)
{
	const struct lb_udp_listener *l = u->common->by_port[lb_addr_port(addr)];

	while (l && !lb_addr_equal(&l->addr, addr))
		l = l->next;
	return l;
}

void lb_udp_visit_listeners(struct lb_udp *u,
			    void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg)
{
	lb_list_for_each (node, &u->common->listeners) {
		const struct lb_udp_listener *l =
			lb_container_of(node, struct lb_udp_listener, node);

		fn(arg, &l->addr, l->socket.fd);
	}
}

static void listener_free_closed(struct lb_task *t)
{
	struct lb_udp_common *c = lb_container_of(t, struct lb_udp_common, free_closed);

	for (struct lb_list *node = c->closed.next; node != &c->closed;) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		node = node->next;
		free(l);
	}
	lb_list_init(&c->closed);
}

static void listener_close(struct lb_udp_listener *l)
{
	struct lb_udp_listener **link = &l->reader->common->by_port[lb_addr_port(&l->addr)];

	while (*link != l)
		link = &(*link)->next;
	*link = l->next;
	lb_list_remove(&l->node);
	lb_udp_range_forget(l);
	lb_udp_turn_forget(l);
	lb_udp_listener_unwatch(l);
	close(l->socket.fd);
	lb_list_append(&l->reader->common->closed, &l->node);
	lb_loop_defer(l->reader->loop, &l->reader->common->free_closed, listener_free_closed);
}

/* Datagrams that have come in time are forwarded, as TCP accepts the clients in a backlog. */
static void listener_read_rest(struct lb_udp_listener *l)
{
	for (uint32_t i = 0; i < LAST_BATCHES && !l->reader->paused; i++) {
		if (recv(l->socket.fd, NULL, 0, MSG_PEEK) < 0)
			break;
		lb_udp_read_listener(l);
		lb_udp_settle(l->reader);
	}
}

void lb_udp_close_replaced(struct lb_udp *u,
			   bool (*is_replaced)(const struct lb_rule *rule, uint16_t via, void *arg),
			   void *arg)
{
	LB_UDP_BARRIER(u);

	for (struct lb_list *node = u->common->listeners.next; node != &u->common->listeners;) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		node = node->next;
		if (!is_replaced(l->rule, l->via, arg))
			continue;
		listener_read_rest(l);
		listener_close(l);
	}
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

static void listener_replace_for(struct lb_udp_entry *e, void *arg)
{
	struct lb_udp_listener *l = listener_leaving(e);

	if (l)
		l->leaves = lb_udp_flow_socket_open(e, l);
}

/* A listener stays in its group if a conversation gets no socket, and so depends on it. */
void lb_udp_listeners_exit_group(struct lb_udp *u)
{
	bool any_leaves = false;

	lb_list_for_each (node, &u->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		l->leaves = l->shared && !u->paused && lb_udp_has_conversations(l->rule);
		any_leaves |= l->leaves;
	}
	if (any_leaves)
		lb_udp_visit_by_age(u, listener_replace_for, NULL);
	lb_list_for_each (node, &u->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		if (l->leaves)
			listener_refuse(l);
	}
}

void lb_udp_listeners_refuse_questions(struct lb_udp *u)
{
	lb_list_for_each (node, &u->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		if (!lb_udp_counts_answers(l->rule))
			continue;
		listener_refuse(l);
		listener_read_rest(l);
	}
}

struct listener_cover {
	bool (*covers)(const struct lb_addr *addr, void *arg);
	void *arg;
};

/* Lets <e> drain if its address has no listener from now on. */
static void listener_keep_flow(struct lb_udp_entry *e, void *arg)
{
	const struct listener_cover *c = arg;
	const struct lb_addr own = lb_udp_own_of(lb_udp_flow_of(e));
	const struct lb_udp_listener *l = lb_udp_listener_at(e->udp, &own);

	if (l && (l->leaves || lb_udp_is_by_range(l, &own)) && !e->socket &&
	    !c->covers(&own, c->arg) && lb_udp_is_needed(e, lb_loop_now_ns(e->udp->home->loop)))
		(void)lb_udp_flow_socket_open(e, l);
}

void lb_udp_hand_listeners(struct lb_udp *u,
			   const struct lb_rule *(*next)(const struct lb_addr *addr, void *arg),
			   bool (*covers)(const struct lb_addr *addr, void *arg), void *arg)
{
	LB_UDP_BARRIER(u);
	bool any_leaves = false;

	lb_udp_count_overflows(u);
	lb_list_for_each (node, &u->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);
		const struct lb_rule *rule = next(&l->addr, arg);

		l->leaves = !rule;
		/* A range may shrink. */
		any_leaves |= l->leaves || lb_udp_range_at(u, &l->addr);
		if (!rule) {
			listener_read_rest(l);
			continue;
		}
		l->rule = rule;
		lb_udp_turn_judge(l);
	}
	if (any_leaves && !u->paused)
		lb_udp_visit_by_age(u, listener_keep_flow, &(struct listener_cover){covers, arg});
	for (struct lb_list *node = u->common->listeners.next; node != &u->common->listeners;) {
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
	lb_udp_settle(u);
	while (!lb_list_empty(&u->common->listeners)) {
		struct lb_udp_listener *l =
			lb_container_of(u->common->listeners.next, struct lb_udp_listener, node);

		if (u->common->finish_ns && !listener_is_done(l)) {
			listener_refuse(l);
			listener_read_rest(l);
		}
		listener_close(l);
	}
}

void lb_udp_listeners_fini(struct lb_udp *u)
{
	lb_loop_again_cancel(u->loop, &u->common->free_closed);
	listener_free_closed(&u->common->free_closed);
}

struct lb_udp_listener *lb_udp_listener_at(struct lb_udp *u, const struct lb_addr *own)
{
	struct lb_udp_listener *any = NULL;

	for (struct lb_udp_listener *l = u->common->by_port[lb_addr_port(own)]; l; l = l->next) {
		if (lb_addr_equal(&l->addr, own))
			return l;
		if (l->addr.sa.sa_family == own->sa.sa_family && lb_addr_is_any(&l->addr))
			any = l;
	}
	return any ?: lb_udp_range_at(u, own);
}
