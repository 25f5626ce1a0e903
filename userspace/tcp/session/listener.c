/* SPDX-License-Identifier: MIT */
/*
 * See listener.h. This file must never drop the clients in a backlog, who expect service, unless
 * its caller says so.
 */
#include "tcp/session/listener.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "base/hidden.h"
#include "tcp/session/accept.h"
#include "tcp/sockets/keepalive.h"
#include "tcp/sockets/segments.h"

struct lb_listener {
	struct lb_list node;
	const struct lb_rule *rule;
	struct lb_addr addr;
	uint16_t via; /* lb_hidden_port() of the socket */
	int fd;       /* the socket until the listener is started; then -1 */
	int mss;      /* is set at the start; 0: none is */
	/* What was last set at the socket. A reload makes no system call for what stays. */
	struct lb_timeouts_config timeouts;
	uint8_t filter; /* see lb_listeners_visit_rules() */
	struct lb_acceptor acceptor;
	struct lb_task release;
};

int lb_listener_new(struct lb_listener **ret, const struct lb_rule *rule,
		    const struct lb_addr *addr, int fd)
{
	struct lb_listener *l = calloc(1, sizeof(*l));

	if (!l)
		return -ENOMEM;
	l->rule = rule;
	l->addr = *addr;
	l->via = lb_hidden_port(fd, NULL);
	l->fd = fd;
	l->acceptor.watch.fd = -1;
	lb_list_init(&l->node);
	*ret = l;
	return 0;
}

void lb_listener_free(struct lb_listener **pl)
{
	struct lb_listener *l = *pl;

	if (!l)
		return;
	*pl = NULL;
	if (l->fd >= 0)
		close(l->fd);
	free(l);
}

int lb_listener_fd(const struct lb_listener *l)
{
	return l->fd;
}

void lb_listener_limit_segments(struct lb_listener *l, int mss, bool at_start)
{
	if (at_start)
		l->mss = mss;
	else
		lb_segments_limit_clients(l->fd, mss);
}

static void listener_set_keepalive(struct lb_listener *l)
{
	const struct lb_timeouts_config *timeouts = &l->rule->config->timeouts;

	lb_keepalive_replace(l->acceptor.watch.fd, timeouts);
	l->timeouts = *timeouts;
}

int lb_listener_start(struct lb_listener **pl, struct lb_flow_env *env, struct lb_list *listeners)
{
	struct lb_listener *l = *pl;
	int err = lb_accept_start(&l->acceptor, env, l->rule, l->fd);

	if (err)
		return err;
	*pl = NULL;
	l->fd = -1;
	lb_list_append(listeners, &l->node);
	/*
	 * Not earlier: until now an earlier daemon may have accepted connections here, with the
	 * options of its own configuration.
	 */
	listener_set_keepalive(l);
	if (l->mss)
		lb_segments_limit_clients(l->acceptor.watch.fd, l->mss);
	return 0;
}

static struct lb_listener *listener_of(struct lb_list *node)
{
	return lb_container_of(node, struct lb_listener, node);
}

static void listener_release(struct lb_task *t)
{
	free(lb_container_of(t, struct lb_listener, release));
}

static void listener_stop(struct lb_listener *l, bool drain)
{
	if (drain)
		lb_accept_drain(&l->acceptor);
	lb_accept_stop(&l->acceptor);
	lb_list_remove(&l->node);
	/* Events of this event-loop iteration may still name the listener. */
	lb_loop_defer(l->acceptor.env->carrier.loop, &l->release, listener_release);
}

void lb_listeners_stop(struct lb_list *listeners, bool drain)
{
	while (!lb_list_empty(listeners))
		listener_stop(listener_of(listeners->next), drain);
}

void lb_listeners_visit(struct lb_list *listeners,
			void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg)
{
	lb_list_for_each (node, listeners) {
		const struct lb_listener *l = listener_of(node);

		fn(arg, &l->addr, l->acceptor.watch.fd);
	}
}

void lb_listeners_visit_rules(struct lb_list *listeners,
			      void (*fn)(void *arg, const struct lb_rule *rule, int fd,
					 uint8_t *filter),
			      void *arg)
{
	lb_list_for_each (node, listeners) {
		struct lb_listener *l = listener_of(node);

		fn(arg, l->rule, l->acceptor.watch.fd, &l->filter);
	}
}

bool lb_listeners_admit(struct lb_list *listeners, uint32_t rule_index, int fd,
			const struct lb_addr *client)
{
	lb_list_for_each (node, listeners) {
		struct lb_listener *l = listener_of(node);

		if (l->rule->index != rule_index)
			continue;
		lb_keepalive_replace(fd, &l->rule->config->timeouts);
		return lb_accept_admit(&l->acceptor, fd, client);
	}
	return false;
}

void lb_listeners_freeze_sticky(struct lb_list *listeners, bool on)
{
	lb_list_for_each (node, listeners)
		if (listener_of(node)->rule->config->sticky.enabled)
			lb_accept_freeze(&listener_of(node)->acceptor, on);
}

void lb_listeners_hand_over(struct lb_list *listeners,
			    bool (*is_kept)(const struct lb_addr *addr, void *arg), void *arg)
{
	while (!lb_list_empty(listeners)) {
		struct lb_listener *l = listener_of(listeners->next);

		listener_stop(l, !is_kept(&l->addr, arg));
	}
}

void lb_listeners_close_replaced(struct lb_list *listeners,
				 bool (*is_replaced)(const struct lb_rule *rule, uint16_t via,
						     void *arg),
				 void *arg)
{
	for (struct lb_list *node = listeners->next; node != listeners;) {
		struct lb_listener *l = listener_of(node);

		node = node->next;
		if (is_replaced(l->rule, l->via, arg))
			listener_stop(l, true);
	}
}

void lb_listeners_hand(struct lb_list *listeners,
		       const struct lb_rule *(*successor)(const struct lb_addr *addr, void *arg),
		       void *arg)
{
	struct lb_list *node = listeners->next, *next;

	for (; node != listeners; node = next) {
		struct lb_listener *l = listener_of(node);
		const struct lb_rule *rule = successor(&l->addr, arg);

		next = node->next;
		if (!rule) {
			listener_stop(l, true);
			continue;
		}
		l->rule = l->acceptor.rule = rule;
		if (!lb_keepalive_is_same(&l->timeouts, &rule->config->timeouts))
			listener_set_keepalive(l);
	}
}
