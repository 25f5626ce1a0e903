/* SPDX-License-Identifier: MIT */
/* See host.h. */
#include "host/host.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/netlink_ask.h"

/* --- changes ---------------------------------------------------------------------------------- */

static void host_judge(struct lb_host *h, const struct lb_change *c)
{
	pthread_mutex_lock(&h->subscribers_lock);
	lb_list_for_each (node, &h->subscribers) {
		struct lb_host_subscriber *s =
			lb_container_of(node, struct lb_host_subscriber, node);

		if (s->judge)
			s->pending_judged |= s->judge(s, c);
	}
	pthread_mutex_unlock(&h->subscribers_lock);
}

static void host_on_change(void *arg, const struct lb_change *c)
{
	struct lb_host *h = arg;

	if (c->link_local)
		return;
	if (c->subject == LB_CHANGE_FIREWALL)
		host_judge(h, c);
	lb_routers_note(&h->routers, c, &h->changes);
	if (c->subject == LB_CHANGE_NEIGHBOURS)
		lb_gateways_note(&h->gateways, c, &h->changes);
	else if (c->subject != LB_CHANGE_TICK)
		lb_changes_add(&h->changes, c->subject, &c->scope);
}

static void host_publish(struct lb_host *h)
{
	pthread_mutex_lock(&h->subscribers_lock);
	h->routings += !!(h->changes.subjects & LB_CHANGE_ROUTING);
	lb_list_for_each (node, &h->subscribers) {
		struct lb_host_subscriber *s =
			lb_container_of(node, struct lb_host_subscriber, node);

		lb_changes_add(&s->pending, h->changes.subjects, &h->changes.scope);
		(void)eventfd_write(s->wakeup.fd, 1);
	}
	pthread_mutex_unlock(&h->subscribers_lock);
}

struct lb_changes lb_host_follow(struct lb_host *h)
{
	const uint32_t attachments = lb_links_attachments(h->links);
	struct lb_changes changes;
	int err;

	if (lb_offloads_follow(h->offloads, h->changes.subjects & LB_CHANGE_LINKS, lb_clock_ms()))
		lb_changes_add(&h->changes, LB_CHANGE_LINKS, &(struct lb_scope){});
	if (lb_loopback_follow(&h->loopback, h->changes.subjects & LB_CHANGE_FIREWALL,
			       lb_clock_ms()))
		lb_changes_add(&h->changes, LB_CHANGE_LINKS, &(struct lb_scope){});
	lb_routers_follow(&h->routers, &h->changes);
	/* An interface without an address gets the program some time after its first route. */
	if (lb_links_follow(h->links) && lb_links_attachments(h->links) != attachments)
		lb_changes_add(&h->changes, LB_CHANGE_LINKS, &(struct lb_scope){});
	lb_offloads_log(h->offloads, h->links);
	err = h->changes.subjects & LB_CHANGE_IPSEC ? lb_ipsec_read(&h->ipsec) : 0;
	if (err)
		lb_warn("graft: cannot read the IPsec policies: %s; those known before count",
			strerror(-err));
	if (h->changes.subjects)
		host_publish(h);
	changes = h->changes;
	h->changes = (struct lb_changes){};
	return changes;
}

static void host_on_wakeup(struct lb_watch *w, uint32_t events)
{
	struct lb_host_subscriber *s = lb_container_of(w, struct lb_host_subscriber, wakeup);
	unsigned int subjects;
	eventfd_t count;

	if (eventfd_read(w->fd, &count))
		return;
	pthread_mutex_lock(&s->host->subscribers_lock);
	subjects = s->pending.subjects;
	s->scope = s->pending.scope;
	s->judged = s->pending_judged;
	s->pending_judged = 0;
	s->routings = s->host->routings;
	s->pending = (struct lb_changes){};
	pthread_mutex_unlock(&s->host->subscribers_lock);
	s->fn(s, subjects);
}

int lb_host_subscribe(struct lb_host *h, struct lb_loop *loop, struct lb_host_subscriber *s)
{
	/* Changes may be left from an earlier subscription. */
	int fd = eventfd(s->pending.subjects != 0, EFD_CLOEXEC | EFD_NONBLOCK);
	int err = fd < 0 ? -errno : lb_watch_add(loop, &s->wakeup, fd, EPOLLIN, host_on_wakeup);

	if (err) {
		lb_cleanup_close(&fd);
		return err;
	}
	s->loop = loop;
	s->host = h;
	pthread_mutex_lock(&h->subscribers_lock);
	lb_list_append(&h->subscribers, &s->node);
	s->routings = h->routings;
	pthread_mutex_unlock(&h->subscribers_lock);
	return 0;
}

void lb_host_unsubscribe(struct lb_host *h, struct lb_host_subscriber *s)
{
	int fd = s->wakeup.fd;

	if (!s->loop)
		return;
	pthread_mutex_lock(&h->subscribers_lock);
	lb_list_remove(&s->node);
	pthread_mutex_unlock(&h->subscribers_lock);
	lb_watch_remove(s->loop, &s->wakeup);
	close(fd);
	s->loop = NULL;
}

/* --- open and close --------------------------------------------------------------------------- */

int lb_host_open(struct lb_host **ret, const struct lb_host_opts *opts)
{
	struct lb_host *h = calloc(1, sizeof(*h));
	int r;

	if (!h)
		return -ENOMEM;
	h->links = opts->links;
	h->gateways.shared = opts->gateways;
	h->gateways.watch = h->routers.watch = opts->watch;
	h->reader = (struct lb_host_reader){opts->watch, ~0u, host_on_change, .arg = h};
	pthread_mutex_init(&h->subscribers_lock, NULL);
	pthread_mutex_init(&h->lock, NULL);
	pthread_mutex_init(&h->gateways.lock, NULL);
	pthread_mutex_init(&h->routers.spares.lock, NULL);
	pthread_mutex_init(&h->ipsec.lock, NULL);
	pthread_mutex_init(&h->loopback.lock, NULL);
	lb_list_init(&h->subscribers);
	/* The watch comes first, so that a change while the host is being read is noticed. */
	r = lb_host_watch_add(&h->reader);
	if (!r)
		r = lb_offloads_open(&h->offloads, opts->joined);
	if (!r)
		r = lb_netlink_listen(NETLINK_ROUTE, 0, &h->route_socket);
	if (!r)
		r = lb_ipsec_read(&h->ipsec);
	if (r) {
		lb_host_close(&h);
	} else {
		(void)lb_loopback_follow(&h->loopback, true, lb_clock_ms());
		lb_routers_follow(&h->routers, &h->changes);
	}
	*ret = h;
	return r;
}

void lb_host_close(struct lb_host **ph)
{
	struct lb_host *h = *ph;

	if (!h)
		return;
	*ph = NULL;
	lb_offloads_close(&h->offloads);
	lb_netlink_close(&h->route_socket);
	lb_host_watch_remove(&h->reader);
	free(h->ipsec.policies);
	pthread_mutex_destroy(&h->loopback.lock);
	pthread_mutex_destroy(&h->ipsec.lock);
	pthread_mutex_destroy(&h->routers.spares.lock);
	pthread_mutex_destroy(&h->gateways.lock);
	pthread_mutex_destroy(&h->lock);
	pthread_mutex_destroy(&h->subscribers_lock);
	free(h);
}
