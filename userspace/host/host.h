/* SPDX-License-Identifier: MIT */
/*
 * What this host does to the packets that BPF programs forward: by which route they leave, what
 * keeps them from it (obstacles.h), and when that changes.
 *
 * One thread at a time opens, follows and closes. Any thread may ask for routes and subscribe.
 */
#ifndef LB_HOST_HOST_H
#define LB_HOST_HOST_H

#include <pthread.h>

#include "host/gateways.h"
#include "host/ipsec.h"
#include "host/links.h"
#include "host/loopback.h"
#include "host/offloads.h"
#include "host/routers.h"
#include "host/watch.h"
#include "loop/loop.h"

struct lb_host_opts {
	struct lb_host_watch *watch;       /* borrowed; NULL: changes are not followed */
	struct lb_links *links;            /* where the forwarding program is attached; borrowed */
	struct lb_graft_gateway *gateways; /* the memory of the map lb_graft_hops; borrowed */
	struct lb_joined *joined;          /* that of lb_graft_joined; borrowed */
};

/* The queries are lb_host_route() in route.h and lb_host_routes() in route_table.h. */
struct lb_host {
	struct lb_host_reader reader;
	struct lb_changes changes; /* since the last lb_host_follow() */
	struct lb_links *links;
	struct lb_offloads *offloads;
	struct lb_gateways gateways;
	struct lb_routers routers;
	struct lb_ipsec ipsec;
	struct lb_loopback loopback;
	pthread_mutex_t lock; /* protects <route_socket> */
	struct mnl_socket *route_socket;
	pthread_mutex_t subscribers_lock;
	struct lb_list subscribers;
	uint32_t routings; /* under <subscribers_lock>: changes in LB_CHANGE_ROUTING so far */
};

/* 0 or -errno. The owner of opts->links attaches the program, and notes changes for them. */
int lb_host_open(struct lb_host **ret, const struct lb_host_opts *opts);
/* NULL inside is fine. */
void lb_host_close(struct lb_host **h);

/*
 * After lb_host_watch_read(): brings interfaces, gateways, IPsec policies and <loopback> up to
 * date, and then wakes the subscribers. Of neighbours, only gateways that fail or come back count
 * as a change. Call it at least once a second.
 */
struct lb_changes lb_host_follow(struct lb_host *h);

/* Learns of changes in another thread than the one that follows them. */
struct lb_host_subscriber {
	/* Gets the LB_CHANGE_* since its last call. The queries know of them by then. */
	void (*fn)(struct lb_host_subscriber *s, unsigned int subjects);
	/* May be NULL. Gets each change of the firewall, in the thread that follows the host. */
	unsigned int (*judge)(struct lb_host_subscriber *s, const struct lb_change *c);
	unsigned int judged;   /* for <fn>: the bits that <judge> has returned since */
	struct lb_scope scope; /* for <fn>: that of the changes in LB_CHANGE_ROUTING */
	uint32_t routings;     /* lb_host.routings, as far as <fn> has been told */
	/* The other members are all zero at first, and belong to host.c. */
	struct lb_list node;
	struct lb_loop *loop;
	struct lb_watch wakeup;
	struct lb_host *host;
	struct lb_changes pending; /* these two are under <subscribers_lock> */
	unsigned int pending_judged;
};
/* s->fn runs in <loop>. Call both in its thread, or while it does not run. 0 or -errno. */
int lb_host_subscribe(struct lb_host *h, struct lb_loop *loop, struct lb_host_subscriber *s);
/* Does nothing when <s> has not subscribed. */
void lb_host_unsubscribe(struct lb_host *h, struct lb_host_subscriber *s);

#endif
