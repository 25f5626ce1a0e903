/* SPDX-License-Identifier: MIT */
/*
 * Lets a flow drain without its listener, as a TCP connection does. The flow gets a socket that is
 * connected to its client. So the kernel refuses all other clients, or gives them to another daemon
 * that shares the address.
 */
#include <unistd.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "udp/shard.h"

/* <replaced>: a reload opens a listener at the port, and its commit decides about the flow. */
static void flow_socket_close(struct lb_udp_flow_socket *s, bool replaced)
{
	struct lb_udp *u = s->udp;

	/* Reading may end the flow. */
	if (!u->paused)
		lb_udp_on_flow_socket(&s->watch, EPOLLIN);
	lb_udp_io_flush(u->io);
	if (s->entry)
		s->entry->socket = 0;
	if (s->entry && !replaced && !lb_udp_is_reached(s->entry))
		lb_udp_end(s->entry, LB_REASON_DRAINED, 0);
	lb_timer_stop(u->loop, &s->look);
	lb_watch_remove(u->loop, &s->watch);
	close(s->socket.fd);
	s->udp = NULL;
	u->common->flow_sockets_count--;
	__atomic_fetch_sub(&u->opts.fds->ports, 1, __ATOMIC_RELAXED);
}

static bool flow_socket_is_over(const struct lb_udp_flow_socket *s)
{
	uint64_t ms = (lb_loop_now_ns(s->udp->loop) - s->since_ns) / 1000000;

	if (!s->entry || ms >= s->entry->rule->config->timeouts.drain_ms)
		return true;
	/* During a stop, drain.c has to count the flow as idle first. */
	if (s->udp->stop_ns)
		return s->entry->unawaited;
	return !lb_udp_converses(s->entry) && !lb_udp_is_needed(s->entry, s->since_ns);
}

static void flow_socket_on_look(struct lb_timer *t)
{
	struct lb_udp_flow_socket *s = lb_container_of(t, struct lb_udp_flow_socket, look);

	if (s->entry && lb_udp_stage_of(lb_udp_state(lb_udp_flow_of(s->entry))) == LB_UDP_ANSWERED)
		lb_udp_end(s->entry, LB_REASON_DONE, 0);
	if (flow_socket_is_over(s))
		flow_socket_close(s, false);
	else
		lb_timer_start(s->udp->loop, t, LB_UDP_DRAIN_LOOK_MS);
}

bool lb_udp_flow_socket_open(struct lb_udp_entry *e, const struct lb_udp_listener *l)
{
	const struct lb_addr client = lb_udp_client_of(lb_udp_flow_of(e));
	const struct lb_addr own = lb_udp_own_of(lb_udp_flow_of(e));
	struct lb_udp *u = e->udp->home;
	struct lb_udp_flow_socket *s = u->common->flow_sockets;
	LB_AUTO_CLOSE int fd = -1;

	if (u->common->flow_sockets_count == LB_UDP_FLOW_SOCKETS ||
	    !lb_fd_budget_allows_port(u->opts.fds, true))
		return false;
	while (s->udp)
		s++;
	fd = lb_udp_listener_bind_beside(l, &own);
	if (fd < 0 || connect(fd, &client.sa, lb_addr_len(&client)) ||
	    lb_watch_add(u->loop, &s->watch, fd, EPOLLIN, lb_udp_on_flow_socket))
		return false;
	lb_udp_move_home(e);
	s->udp = u;
	s->entry = e;
	s->socket = (struct lb_udp_socket){LB_TAKE_FD(fd), own.sa.sa_family};
	s->port = lb_addr_port(&own);
	s->since_ns = lb_loop_now_ns(u->loop);
	e->socket = (uint16_t)(s - u->common->flow_sockets + 1);
	u->common->flow_sockets_count++;
	__atomic_fetch_add(&u->opts.fds->ports, 1, __ATOMIC_RELAXED);
	lb_timer_init(&s->look, flow_socket_on_look);
	lb_timer_start(u->loop, &s->look, LB_UDP_DRAIN_LOOK_MS);
	return true;
}

void lb_udp_flow_socket_release(struct lb_udp_entry *e)
{
	struct lb_udp_flow_socket *s = lb_udp_flow_socket_of(e);

	if (!s)
		return;
	e->socket = 0;
	s->entry = NULL;
	lb_timer_start(e->udp->loop, &s->look, 0);
}

void lb_udp_close_flow_sockets(struct lb_udp *u, uint16_t port)
{
	for (uint32_t i = 0; i < LB_UDP_FLOW_SOCKETS && u->common->flow_sockets_count; i++)
		if (u->common->flow_sockets[i].udp &&
		    (!port || u->common->flow_sockets[i].port == port))
			flow_socket_close(&u->common->flow_sockets[i], port);
}
