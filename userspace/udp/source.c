/* SPDX-License-Identifier: MIT */
/* The address of this host from which a flow leaves. client_port.h has `source: client`. */
#include <string.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "backend/source/source.h"
#include "base/cleanup.h"
#include "host/networks.h"
#include "host/route.h"
#include "udp/internal.h"

/* So long the address that the kernel has picked for a backend is taken as it is. */
#define PICKED_NS 1000000000ull
/* A flow whose client sends for this time without an answer may need another address. */
#define UNANSWERED_NS 1000000000ull

static struct lb_addr source_picked(const struct lb_udp *u, const struct lb_backend *b,
				    struct lb_source *s)
{
	uint64_t now_ns = lb_loop_now_ns(u->loop);
	LB_UDP_LOCKED(&u->common->lock);

	if (!s->picked_ns || now_ns > s->picked_ns + PICKED_NS) {
		if (!lb_own_address_for_udp(&b->addr, &s->picked))
			s->picked = (struct lb_addr){0};
		s->picked_ns = now_ns;
	}
	return s->picked;
}

static void source_pick_again(const struct lb_udp *u, struct lb_source *s)
{
	LB_UDP_LOCKED(&u->common->lock);

	s->picked_ns = 0;
}

struct lb_addr lb_udp_source_address(const struct lb_udp *u, const struct lb_backend *b,
				     struct lb_source *s)
{
	return s->own.sa.sa_family ? s->own : source_picked(u, b, s);
}

static bool source_is_on_host(struct lb_udp *u, const struct lb_udp_key *key, enum lb_udp_look look)
{
	uint32_t number = 2 * ntohl(key->own[3]) + lb_ip_is_mapped(key->own);
	struct lb_udp_presence *known = &u->presence[number % LB_ARRAY_SIZE(u->presence)];
	uint64_t now_ns = lb_loop_now_ns(u->loop);
	struct lb_addr own = lb_udp_key_own(key);

	lb_addr_set_port(&own, 0);
	if (look == LB_UDP_LOOK_LATELY && lb_host_locality_of(&own, now_ns) == LB_HOST_HERE)
		return true;
	if (known->at_ns != now_ns || memcmp(known->own, key->own, sizeof(key->own)) != 0 ||
	    (known->is_here && look == LB_UDP_LOOK_AFTER_ERROR)) {
		memcpy(known->own, key->own, sizeof(key->own));
		known->at_ns = now_ns;
		known->is_here = lb_own_address_is_here(&own);
	}
	return known->is_here;
}

bool lb_udp_lost_source(const struct lb_udp_entry *e, enum lb_udp_look look)
{
	struct lb_sources *sources = __atomic_load_n(&e->backend->sources, __ATOMIC_ACQUIRE);
	const struct lb_udp_flow *f = lb_udp_flow_of(e);

	if (f->from_client || !sources ||
	    source_is_on_host(e->udp, &f->side[LB_LEG_BACKEND].key, look))
		return false;
	lb_sources_look_again(sources);
	source_pick_again(e->udp, &sources->all[sources->count]);
	return true;
}

bool lb_udp_source_is_outdated(const struct lb_udp_entry *e)
{
	struct lb_sources *sources = __atomic_load_n(&e->backend->sources, __ATOMIC_ACQUIRE);
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t asked_ns = __atomic_load_n(&f->side[LB_LEG_CLIENT].last_ns, __ATOMIC_RELAXED);
	uint64_t answered_ns = __atomic_load_n(&f->side[LB_LEG_BACKEND].last_ns, __ATOMIC_RELAXED);
	struct lb_addr picked;
	uint8_t bytes[16];

	/* An inherited flow may have a source although its rule here has none. */
	if (f->from_client || !sources || sources->count || f->copy_stamp ||
	    asked_ns < MAX(answered_ns, f->begin_ns) + UNANSWERED_NS)
		return false;
	picked = lb_udp_source_address(e->udp, e->backend, &sources->all[0]);
	if (!picked.sa.sa_family)
		return false;
	lb_addr_to_bytes(&picked, bytes);
	return memcmp(bytes, f->side[LB_LEG_BACKEND].key.own, sizeof(bytes));
}
