/* SPDX-License-Identifier: MIT */
/*
 * The address from which a flow leaves. Flows with `source: client` use the sockets of their ports
 * like all others. lb/steer.h says how the answers come back, which they do until the port has
 * rested.
 */
#include <errno.h>
#include <string.h>
#include <sys/param.h>

#include <lb/flow.h>
#include <lb/steer.h>

#include "backend/source/source.h"
#include "host/networks.h"
#include "host/route.h"
#include "kernel/steer/steer.h"
#include "udp/internal.h"

/* So long the address that the kernel has picked for a backend is taken as it is. */
#define PICKED_NS 1000000000ull
/* A flow whose client sends for this time without an answer may need another address. */
#define UNANSWERED_NS 1000000000ull

const struct lb_addr *lb_udp_source_address(const struct lb_udp *u, const struct lb_backend *b,
					    struct lb_source *s)
{
	uint64_t now_ns = lb_loop_now_ns(u->loop);

	if (s->own.sa.sa_family)
		return &s->own;
	if (!s->picked_ns || now_ns - s->picked_ns > PICKED_NS) {
		if (!lb_own_address_for_udp(&b->addr, &s->picked))
			s->picked = (struct lb_addr){0};
		s->picked_ns = now_ns;
	}
	return &s->picked;
}

static const struct lb_steer *source_steer(const struct lb_udp *u)
{
	return u->opts.steer ? __atomic_load_n(u->opts.steer, __ATOMIC_ACQUIRE) : NULL;
}

static struct lb_steer_key source_key_of(const struct lb_udp_entry *e)
{
	const struct lb_udp_key *from = &lb_udp_flow_of(e)->side[LB_LEG_BACKEND].key;
	struct lb_steer_key key = {.backend_port = from->peer_port, .port = from->own_port};

	memcpy(key.backend, from->peer, sizeof(key.backend));
	memcpy(key.client, from->own, sizeof(key.client));
	return key;
}

int lb_udp_source_borrow(struct lb_udp_entry *e)
{
	const struct lb_steer *steer = source_steer(e->udp);
	const struct lb_steer_key key = source_key_of(e);
	int err;

	if (!steer)
		return -ENOTSUP;
	/* In an IPv6 socket the option holds for both families. */
	if (!e->port->transparent &&
	    setsockopt(e->port->socket.fd, SOL_IP, IP_TRANSPARENT, &(int){1}, sizeof(int)))
		return -errno;
	e->port->transparent = true;
	err = lb_steer_add_udp(steer, &key);
	if (!err)
		lb_udp_flow_of(e)->from_client = 1;
	return err;
}

void lb_udp_source_return(struct lb_udp_entry *e)
{
	struct lb_steer_key key;

	if (!lb_udp_flow_of(e)->from_client || !source_steer(e->udp))
		return;
	key = source_key_of(e);
	lb_steer_remove_udp(source_steer(e->udp), &key);
}

static bool source_exists(void *arg, const struct lb_steer_key *flow)
{
	struct lb_udp_key key = {.peer_port = flow->backend_port, .own_port = flow->port};
	const struct lb_udp *u = arg;

	memcpy(key.peer, flow->backend, sizeof(key.peer));
	memcpy(key.own, flow->client, sizeof(key.own));
	return lb_udp_table_find(&u->opts.table, LB_LEG_BACKEND, &key) != LB_UDP_NO_ENTRY;
}

void lb_udp_source_sweep(struct lb_udp *u)
{
	if (source_steer(u))
		lb_steer_sweep_udp(source_steer(u), source_exists, u);
}

bool lb_udp_lost_source(const struct lb_udp_entry *e, bool failed)
{
	struct lb_sources *sources = __atomic_load_n(&e->backend->sources, __ATOMIC_ACQUIRE);
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_addr own = lb_udp_key_own(&f->side[LB_LEG_BACKEND].key);

	lb_addr_set_port(&own, 0);
	if (f->from_client || !sources ||
	    (!failed && lb_host_locality_of(&own, lb_loop_now_ns(e->udp->loop)) == LB_HOST_HERE) ||
	    lb_own_address_is_here(&own))
		return false;
	lb_sources_look_again(sources);
	sources->all[sources->count].picked_ns = 0;
	return true;
}

bool lb_udp_source_is_outdated(const struct lb_udp_entry *e)
{
	struct lb_sources *sources = __atomic_load_n(&e->backend->sources, __ATOMIC_ACQUIRE);
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t asked_ns = __atomic_load_n(&f->side[LB_LEG_CLIENT].last_ns, __ATOMIC_RELAXED);
	uint64_t answered_ns = __atomic_load_n(&f->side[LB_LEG_BACKEND].last_ns, __ATOMIC_RELAXED);
	const struct lb_addr *picked;
	uint8_t bytes[16];

	if (f->from_client || !sources || sources->count ||
	    asked_ns < MAX(answered_ns, f->begin_ns) + UNANSWERED_NS)
		return false;
	picked = lb_udp_source_address(e->udp, e->backend, &sources->all[0]);
	if (!picked->sa.sa_family)
		return false;
	lb_addr_to_bytes(picked, bytes);
	return memcmp(bytes, f->side[LB_LEG_BACKEND].key.own, sizeof(bytes));
}
