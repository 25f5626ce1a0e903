/* SPDX-License-Identifier: MIT */
/* See origin.h. */
#include "backend/source/origin.h"

#include <lb/steer.h>

#include "backend/pool.h"
#include "backend/source/source.h"
#include "base/hash.h"
#include "host/networks.h"

/* Time after which the routes are asked again for the network of a backend. */
#define LOOK_NS 1000000000ull

/* RFC 6890 has the ranges. */
static bool origin_is_routable(const struct lb_addr *a)
{
	const struct in6_addr *six = &a->in6.sin6_addr;
	uint32_t four = ntohl(a->in4.sin_addr.s_addr);

	if (a->sa.sa_family == AF_INET6)
		return !IN6_IS_ADDR_UNSPECIFIED(six) && !IN6_IS_ADDR_MULTICAST(six) &&
		       !IN6_IS_ADDR_LINKLOCAL(six);
	return a->sa.sa_family == AF_INET && lb_steer_may_keep_ipv4(a->in4.sin_addr.s_addr) &&
	       !IN_MULTICAST(four) && four != INADDR_BROADCAST;
}

static enum lb_origin_kind origin_kind_of(const struct lb_addr *a, uint64_t now_ns)
{
	enum lb_host_locality locality;

	if (lb_addr_is_loopback(a))
		return LB_ORIGIN_THIS_HOST;
	/* A host on another link may have the same link-local address as this one. */
	if (!origin_is_routable(a))
		return LB_ORIGIN_UNUSABLE;
	locality = lb_host_locality_of(a, now_ns);
	if (locality == LB_HOST_ELSEWHERE)
		return LB_ORIGIN_OUTSIDE;
	return locality == LB_HOST_HERE ? LB_ORIGIN_THIS_HOST : LB_ORIGIN_UNUSABLE;
}

struct lb_origin lb_origin_of(const struct lb_addr *client, uint64_t now_ns)
{
	struct lb_origin o = {0};
	uint8_t bytes[16];

	lb_addr_to_bytes(client, bytes);
	lb_addr_from_bytes(&o.addr, bytes, 0);
	o.kind = origin_kind_of(&o.addr, now_ns);
	o.hash = lb_hash(bytes, sizeof(bytes)) | 1;
	return o;
}

void lb_origin_named_by(struct lb_origin *o, const struct lb_origin *proxy)
{
	if (lb_addr_is_loopback(&o->addr) && proxy->kind != LB_ORIGIN_THIS_HOST)
		o->kind = LB_ORIGIN_UNUSABLE;
}

static void origin_renew_network(struct lb_backend *b, uint64_t now_ns)
{
	struct lb_origin_network *n = &b->network;
	struct lb_scope prefix;

	if (now_ns < __atomic_load_n(&n->due_ns, __ATOMIC_ACQUIRE))
		return;
	(void)lb_host_network_of(&b->addr, &prefix);
	pthread_mutex_lock(&n->lock);
	n->prefix = prefix;
	pthread_mutex_unlock(&n->lock);
	__atomic_store_n(&n->due_ns, now_ns + LOOK_NS, __ATOMIC_RELEASE);
}

static bool origin_was_neighbour(const struct lb_origin *o, const struct lb_backend *b)
{
	pthread_mutex_t *lock = (pthread_mutex_t *)&b->network.lock;
	bool has;

	pthread_mutex_lock(lock);
	has = lb_network_has(&b->network.prefix, &o->addr);
	pthread_mutex_unlock(lock);
	return has;
}

bool lb_origin_is_neighbour(const struct lb_origin *o, struct lb_backend *b, uint64_t now_ns)
{
	origin_renew_network(b, now_ns);
	return origin_was_neighbour(o, b);
}

/* Whether <b> could answer to <o> through this host, if its routes said so. */
static bool origin_can_work(const struct lb_origin *o, const struct lb_backend *b)
{
	struct lb_addr backend = b->addr;

	lb_addr_set_port(&backend, 0);
	return o->kind == LB_ORIGIN_OUTSIDE && o->addr.sa.sa_family == backend.sa.sa_family &&
	       !lb_addr_equal(&o->addr, &backend);
}

enum lb_origin_choice lb_origin_foresee(const struct lb_origin *o, const struct lb_backend *b)
{
	const struct lb_sources *sources = __atomic_load_n(&b->sources, __ATOMIC_ACQUIRE);

	if (!sources || !sources->client || o->kind == LB_ORIGIN_THIS_HOST)
		return LB_FROM_OWN;
	if (!origin_can_work(o, b))
		return sources->count ? LB_FROM_OWN : LB_FROM_NOWHERE;
	return sources->count && origin_was_neighbour(o, b) ? LB_FROM_OWN : LB_FROM_CLIENT;
}

enum lb_origin_choice lb_origin_choose(const struct lb_origin *o, struct lb_backend *b,
				       uint64_t now_ns)
{
	if (lb_backend_keeps_clients(b))
		origin_renew_network(b, now_ns);
	return lb_origin_foresee(o, b);
}

bool lb_backend_keeps_clients(const struct lb_backend *b)
{
	const struct lb_sources *sources = __atomic_load_n(&b->sources, __ATOMIC_ACQUIRE);

	return sources && sources->client;
}
