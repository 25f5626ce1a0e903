/* SPDX-License-Identifier: MIT */
/* See offload/host.h. While the routes cannot be read or written, the program forwards nothing. */
#include "udp/offload/host.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/conntrack.h"
#include "host/host.h"
#include "host/route_table.h"
#include "host/sysctl.h"
#include "kernel/udp/program.h"
#include "loop/thread.h"
#include "udp/lock.h"

/* After it has read the routes, the thread collects further changes for this time. */
#define SETTLE_MS 50u
/* After a failure, it reads them again after this time. */
#define RETRY_MS 1000u
/* So long the values of the sysctls count as fresh. */
#define SYSCTLS_MS 500u

enum { TTL, HOP_LIMIT, FORWARD_V4, FORWARD_V6, NO_PMTU_DISC, SYSCTLS };

static const struct {
	const char *name;
	int otherwise;
} offload_host_sysctls[SYSCTLS] = {
	[TTL] = {"net/ipv4/ip_default_ttl", 64},
	[HOP_LIMIT] = {"net/ipv6/conf/default/hop_limit", 64},
	[FORWARD_V4] = {"net/ipv4/ip_forward", 1},
	[FORWARD_V6] = {"net/ipv6/conf/all/forwarding", 0},
	[NO_PMTU_DISC] = {"net/ipv4/ip_no_pmtu_disc", 0},
};

struct lb_udp_host {
	struct lb_udp_program *program;
	struct lb_host *host;
	struct lb_thread thread;
	struct lb_host_subscriber changes;
	struct lb_timer settle, retry;
	struct lb_routes routes; /* as the program has them */
	pthread_mutex_t lock;    /* of the reader of the sysctls, and for <is_usable> */
	int sysctls[SYSCTLS];    /* open, because a worker may not open files */
	uint64_t fresh_until_ms; /* atomic */
	bool is_usable;          /* the program has the routes */
	bool outdated, has_failed;
	bool forwards, has_bridges; /* atomic */
};

/* The caller has the lock. */
static void offload_host_read_sysctls(struct lb_udp_host *h)
{
	struct lb_udp_shared *shared = lb_udp_program_shared(h->program);
	int v[SYSCTLS];

	for (int i = 0; i < SYSCTLS; i++)
		v[i] = lb_sysctl_read_number(h->sysctls[i], offload_host_sysctls[i].otherwise);
	/* Sockets then do not set DF, and give each datagram an ID. */
	if (v[NO_PMTU_DISC])
		v[TTL] = 0;
	for (int i = 0; i < 2; i++)
		__atomic_store_n(&shared->hop_limit[i],
				 h->is_usable ? (uint8_t)v[i ? HOP_LIMIT : TTL] : 0,
				 __ATOMIC_RELAXED);
	__atomic_store_n(&h->forwards, v[FORWARD_V4] || v[FORWARD_V6], __ATOMIC_RELAXED);
}

static void offload_host_publish(struct lb_udp_host *h, bool is_usable)
{
	LB_UDP_LOCKED(&h->lock);

	h->is_usable = is_usable;
	offload_host_read_sysctls(h);
}

static void offload_host_renew(struct lb_udp_host *h, uint64_t now_ms)
{
	LB_UDP_LOCKED(&h->lock);

	if (now_ms < h->fresh_until_ms)
		return;
	offload_host_read_sysctls(h);
	__atomic_store_n(&h->fresh_until_ms, now_ms + SYSCTLS_MS, __ATOMIC_RELEASE);
}

void lb_udp_host_refresh(struct lb_udp_host *h, uint64_t now_ms)
{
	if (now_ms >= __atomic_load_n(&h->fresh_until_ms, __ATOMIC_ACQUIRE))
		offload_host_renew(h, now_ms);
}

/*
 * Closes the routes over interfaces that `interfaces` leaves out. It also closes those over bridges
 * with br_netfilter if conntrack does not answer, because nothing else shows NAT there.
 */
static void offload_host_close_unusable(const struct lb_udp_host *h, struct lb_routes *routes)
{
	bool denied = lb_conntrack_is_denied();

	for (struct lb_prefix_route *w = routes->all; w < routes->all + routes->count; w++)
		if (lb_nat_route_leads(w->value.closed) &&
		    (!lb_links_is_attached(h->host->links, w->value.ifindex) ||
		     (w->value.closed == LB_NAT_ROUTE_BRIDGE && denied)))
			w->value.closed = LB_NAT_ROUTE_CLOSED;
}

static bool offload_host_has_bridges(const struct lb_routes *routes)
{
	for (size_t i = 0; i < routes->count; i++)
		if (routes->all[i].value.closed == LB_NAT_ROUTE_BRIDGE)
			return true;
	return false;
}

static void offload_host_read(struct lb_udp_host *h)
{
	struct lb_routes fresh = {};
	int err = lb_host_routes(h->host, &(struct lb_listeners){.udp = true}, NULL, &fresh);

	if (!err) {
		offload_host_close_unusable(h, &fresh);
		__atomic_store_n(&h->has_bridges, offload_host_has_bridges(&fresh),
				 __ATOMIC_SEQ_CST);
		err = lb_routes_change(&h->routes, &fresh, lb_udp_program_write_route, h->program);
		lb_routes_free(&h->routes);
		h->routes = fresh;
	}
	if (err && !h->has_failed)
		lb_warn("udp: sockets forward all datagrams until the kernel has the routes: %s",
			strerror(-err));
	h->has_failed = err;
	h->outdated = false;
	offload_host_publish(h, !err);
	if (err)
		lb_timer_start(h->thread.loop, &h->retry, RETRY_MS);
	else
		lb_timer_stop(h->thread.loop, &h->retry);
}

static void offload_host_on_settle(struct lb_timer *t)
{
	struct lb_udp_host *h = lb_container_of(t, struct lb_udp_host, settle);

	if (!h->outdated)
		return;
	offload_host_read(h);
	lb_timer_start(h->thread.loop, t, SETTLE_MS);
}

static void offload_host_on_change(struct lb_host_subscriber *s, unsigned int subjects)
{
	struct lb_udp_host *h = lb_container_of(s, struct lb_udp_host, changes);

	if (subjects & LB_CHANGE_FIREWALL)
		offload_host_publish(h, !h->has_failed);
	h->outdated |= (subjects & LB_CHANGE_ROUTING) != 0;
	if (!h->settle.armed)
		offload_host_on_settle(&h->settle);
}

static void offload_host_on_retry(struct lb_timer *t)
{
	offload_host_read(lb_container_of(t, struct lb_udp_host, retry));
}

int lb_udp_host_new(struct lb_udp_host **ret, struct lb_udp_program *program)
{
	LB_AUTO(lb_udp_host_free) struct lb_udp_host *h = calloc(1, sizeof(*h));
	int err;

	if (!h)
		return -ENOMEM;
	for (int i = 0; i < SYSCTLS; i++)
		h->sysctls[i] = -1;
	h->lock = LB_UDP_LOCK_INIT;
	/* Until lb_udp_host_follow(), the program goes on with what the last daemon has told it. */
	h->fresh_until_ms = UINT64_MAX;
	h->program = program;
	h->host = lb_udp_program_host(program);
	h->changes.fn = offload_host_on_change;
	lb_timer_init(&h->settle, offload_host_on_settle);
	lb_timer_init(&h->retry, offload_host_on_retry);
	err = lb_loop_new(&h->thread.loop);
	if (!err)
		err = lb_host_subscribe(h->host, h->thread.loop, &h->changes);
	if (!err)
		*ret = LB_TAKE_PTR(h);
	return err;
}

int lb_udp_host_follow(struct lb_udp_host *h)
{
	if (h->thread.runs)
		return 0;
	for (int i = 0; i < SYSCTLS; i++)
		if (h->sysctls[i] < 0)
			h->sysctls[i] = lb_sysctl_open(offload_host_sysctls[i].name);
	offload_host_read(h);
	__atomic_store_n(&h->fresh_until_ms, 0, __ATOMIC_RELEASE);
	return lb_thread_start(&h->thread, h->thread.loop, "udp-routes");
}

bool lb_udp_host_forwards(const struct lb_udp_host *h)
{
	return __atomic_load_n(&h->forwards, __ATOMIC_RELAXED);
}

bool lb_udp_host_is_bridged(const struct lb_udp_host *h, const lb_mapped_ip peer)
{
	return __atomic_load_n(&h->has_bridges, __ATOMIC_SEQ_CST) &&
	       lb_udp_program_is_bridged(h->program, peer);
}

void lb_udp_host_free(struct lb_udp_host **ph)
{
	struct lb_udp_host *h = LB_TAKE_PTR(*ph);

	if (!h)
		return;
	lb_thread_stop(&h->thread);
	lb_host_unsubscribe(h->host, &h->changes);
	lb_loop_free(h->thread.loop);
	lb_routes_free(&h->routes);
	for (int i = 0; i < SYSCTLS; i++)
		lb_cleanup_close(&h->sysctls[i]);
	free(h);
}
