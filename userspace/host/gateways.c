/* SPDX-License-Identifier: MIT */
/*
 * See hops.h. Most hosts have one gateway and need no notifications of neighbours. So the socket
 * joins their netlink group only when the first route with several gateways comes.
 *
 * Several writers may fill the table at the same time: two daemons while one takes over from the
 * other, and the program of the path `nat`. So a writer claims an entry before it fills it in, and
 * an entry never changes afterwards.
 */
#include "host/gateways.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include <linux/neighbour.h>
#include <linux/rtnetlink.h>

#include "base/cleanup.h"
#include "host/netlink_ask.h"

enum state {
	UNUSED,  /* no route of our grafts has it */
	UNHEARD, /* no notification about it so far */
	GOOD,
	FAILED,
};

/* The state of the neighbour in an entry of lb_graft_hops. */
struct neighbour {
	enum state state;
	struct lb_netlink_scope routes; /* prefix around all routes that have it as a gateway */
};

struct lb_graft_hops {
	struct lb_graft_gateway *shared;
	struct mnl_socket *watch;
	pthread_mutex_t lock;
	struct neighbour *neighbours; /* by entry, under <lock> */
	bool joined;
};

/* --- the table -------------------------------------------------------------------------------- */

static bool hops_is_same(const struct lb_graft_gateway *a, const struct lb_graft_gateway *b)
{
	return __atomic_load_n(&a->family, __ATOMIC_ACQUIRE) == b->family &&
	       !memcmp(a->addr, b->addr, sizeof(a->addr));
}

static bool hops_claim(struct lb_graft_gateway *entry, const struct lb_graft_gateway *gateway)
{
	__u32 none = 0;

	if (!__atomic_compare_exchange_n(&entry->family, &none, LB_GRAFT_HOP_CLAIMED, false,
					 __ATOMIC_ACQ_REL, __ATOMIC_RELAXED))
		return false;
	memcpy(entry->addr, gateway->addr, sizeof(entry->addr));
	__atomic_store_n(&entry->family, gateway->family, __ATOMIC_RELEASE);
	return true;
}

uint32_t lb_graft_hops_enter(struct lb_graft_hops *h, const struct lb_graft_gateway *gateway)
{
	for (uint32_t i = 1; i < LB_GRAFT_HOP_PEER; i++)
		if (hops_is_same(&h->shared[i], gateway) || hops_claim(&h->shared[i], gateway))
			return i;
	return 0;
}

/*
 * Subscribes to notifications of neighbours. Earlier ones are lost, but the kernel sends one each
 * time that a gateway fails.
 */
static void hops_join(struct lb_graft_hops *h)
{
	int group = RTNLGRP_NEIGH;

	h->joined = h->joined ||
		    !mnl_socket_setsockopt(h->watch, NETLINK_ADD_MEMBERSHIP, &group, sizeof(group));
}

static uint32_t hops_get(struct lb_graft_hops *h, const struct lb_graft_gateway *gateway,
			 const struct lb_netlink_scope *route)
{
	uint32_t i = lb_graft_hops_enter(h, gateway);
	struct neighbour *n = &h->neighbours[i];

	if (!i)
		return 0;
	if (n->state == UNUSED)
		*n = (struct neighbour){UNHEARD, *route};
	else
		lb_netlink_scope_widen(&n->routes, route);
	return i;
}

uint32_t lb_graft_hops_get(struct lb_graft_hops *h, const struct lb_graft_hop *hop)
{
	uint32_t i;

	if (!hop->gateway.family)
		return 0;
	pthread_mutex_lock(&h->lock);
	hops_join(h);
	/*
	 * Every gateway of the route gets an entry, also those that are not used now: the kernel
	 * may choose one of them when others have failed.
	 */
	for (size_t n = 0; n < hop->others_count; n++)
		(void)hops_get(h, &hop->others[n], &hop->route);
	i = hops_get(h, &hop->gateway, &hop->route);
	pthread_mutex_unlock(&h->lock);
	return i;
}

/* --- neighbours ------------------------------------------------------------------------------- */

struct news {
	struct lb_graft_hops *h;
	struct lb_netlink_scope *scope;
	bool any;
};

static void hops_note(struct news *news, const struct lb_netlink_scope *routes)
{
	if (news->any)
		lb_netlink_scope_widen(news->scope, routes);
	else
		*news->scope = *routes;
	news->any = true;
}

static void hops_on_state(struct news *news, const struct lb_graft_gateway *gateway,
			  enum state state)
{
	for (uint32_t i = 1; i < LB_GRAFT_HOP_PEER && news->h->shared[i].family; i++) {
		struct neighbour *n = &news->h->neighbours[i];

		if (n->state == UNUSED || n->state == state ||
		    !hops_is_same(&news->h->shared[i], gateway))
			continue;
		n->state = state;
		/* A deleted neighbour is no change by itself, but its next state is one. */
		if (state != UNHEARD)
			hops_note(news, &n->routes);
	}
}

/* Judges as fib_good_nh() does: a neighbour is good unless the kernel has asked for it in vain. */
static int hops_on_neighbour(const struct nlmsghdr *n, void *arg)
{
	const struct ndmsg *m = mnl_nlmsg_get_payload(n);
	struct lb_graft_gateway gateway = {.family = m->ndm_family};
	const struct nlattr *a;

	if (n->nlmsg_type != RTM_NEWNEIGH && n->nlmsg_type != RTM_DELNEIGH)
		return MNL_CB_OK;
	mnl_attr_for_each(a, n, sizeof(*m))
	{
		if (mnl_attr_get_type(a) == NDA_DST &&
		    mnl_attr_get_payload_len(a) <= sizeof(gateway.addr))
			memcpy(gateway.addr, mnl_attr_get_payload(a), mnl_attr_get_payload_len(a));
	}
	if (n->nlmsg_type == RTM_DELNEIGH)
		hops_on_state(arg, &gateway, UNHEARD);
	else if (m->ndm_state & NUD_FAILED)
		hops_on_state(arg, &gateway, FAILED);
	else if (m->ndm_state &
		 (NUD_PERMANENT | NUD_NOARP | NUD_REACHABLE | NUD_PROBE | NUD_STALE | NUD_DELAY))
		hops_on_state(arg, &gateway, GOOD);
	return MNL_CB_OK;
}

static void hops_forget_all(void *arg)
{
	struct news *news = arg;

	for (uint32_t i = 1; i < LB_GRAFT_HOP_PEER && news->h->shared[i].family; i++)
		if (news->h->neighbours[i].state != UNUSED)
			news->h->neighbours[i].state = UNHEARD;
	*news->scope = (struct lb_netlink_scope){};
	news->any = true;
}

int lb_graft_hops_fd(const struct lb_graft_hops *h)
{
	return mnl_socket_get_fd(h->watch);
}

bool lb_graft_hops_follow(struct lb_graft_hops *h, struct lb_netlink_scope *scope)
{
	struct news news = {h, scope, .any = false};

	pthread_mutex_lock(&h->lock);
	lb_netlink_hear(h->watch, hops_on_neighbour, hops_forget_all, &news);
	pthread_mutex_unlock(&h->lock);
	return news.any;
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_graft_hops_open(struct lb_graft_hops **ret, struct lb_graft_gateway *shared)
{
	LB_AUTO(lb_graft_hops_close) struct lb_graft_hops *h = calloc(1, sizeof(*h));
	int r;

	if (!h)
		return -ENOMEM;
	h->shared = shared;
	pthread_mutex_init(&h->lock, NULL);
	h->neighbours = calloc(LB_GRAFT_HOPS_MAX, sizeof(*h->neighbours));
	if (!h->neighbours)
		return -ENOMEM;
	r = lb_netlink_listen(NETLINK_ROUTE, 0, &h->watch);
	if (r)
		return r;
	*ret = LB_TAKE_PTR(h);
	return 0;
}

void lb_graft_hops_close(struct lb_graft_hops **ph)
{
	struct lb_graft_hops *h = *ph;

	if (!h)
		return;
	*ph = NULL;
	lb_netlink_close(&h->watch);
	pthread_mutex_destroy(&h->lock);
	free(h->neighbours);
	free(h);
}
