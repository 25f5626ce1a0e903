/* SPDX-License-Identifier: MIT */
/* See udp.h. */
#include "cluster/passing/udp.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "cluster/passing/conversations.h"
#include "cluster/passing/own_flows.h"

/* Without a table, a tick only tells the peers that there are no flows. */
#define EMPTY_TICK_MS 200u

struct lb_passing_udp {
	struct lb_gossip *gossip;
	struct lb_loop *loop;
	struct lb_gossip_listener listener;
	struct lb_timer tick;
	struct lb_conversations *conversations;
	struct lb_own_flows_opts own_opts;
	struct lb_own_flows *own; /* NULL: there are no <tables> */
	struct lb_passing_udp_tables tables;
	bool has_filter; /* <conversations> has got it */
};

static void passing_udp_say(void *arg, uint64_t id, const uint8_t *bytes, size_t len)
{
	const struct lb_passing_udp *u = arg;

	lb_gossip_say(u->gossip, id, LB_WIRE_CONVERSATIONS, bytes, len);
}

/* A message that is refused is like a lost one. */
static void passing_udp_receive(struct lb_gossip_listener *l, uint64_t id, const uint8_t *bytes,
				size_t len)
{
	const struct lb_passing_udp *u = lb_container_of(l, struct lb_passing_udp, listener);

	(void)lb_conversations_receive(u->conversations, id, bytes, len);
}

/* Returns whether the set of this node's flows is complete. */
static bool passing_udp_follow(struct lb_passing_udp *u, uint64_t now_ms)
{
	if (!u->has_filter)
		lb_conversations_set_filter(u->conversations, u->tables.buckets,
					    u->tables.meta->bits);
	u->has_filter = true;
	__atomic_store_n(&u->tables.meta->served_until_ns,
			 (now_ms + LB_PASSING_UDP_SERVED_MS) * 1000000, __ATOMIC_RELAXED);
	return lb_own_flows_follow(u->own, now_ms);
}

static void passing_udp_on_tick(struct lb_timer *t)
{
	struct lb_passing_udp *u = lb_container_of(t, struct lb_passing_udp, tick);
	uint64_t now_ms = lb_loop_now_ms(u->loop);

	if (u->own && !passing_udp_follow(u, now_ms)) {
		lb_timer_start(u->loop, t, 0);
		return;
	}
	lb_conversations_tick(u->conversations, now_ms);
	lb_timer_start(u->loop, t, u->own ? LB_CONVERSATIONS_TICK_MS : EMPTY_TICK_MS);
}

int lb_passing_udp_new(struct lb_passing_udp **ret,
		       bool (*is_shared)(void *arg, const lb_mapped_ip address), void *arg)
{
	LB_AUTO(lb_passing_udp_free) struct lb_passing_udp *u = calloc(1, sizeof(*u));

	if (!u || lb_conversations_new(&u->conversations, passing_udp_say, u))
		return -ENOMEM;
	u->own_opts =
		(struct lb_own_flows_opts){.announced = lb_conversations_own(u->conversations),
					   .is_shared = is_shared,
					   .arg = arg};
	lb_timer_init(&u->tick, passing_udp_on_tick);
	*ret = LB_TAKE_PTR(u);
	return 0;
}

void lb_passing_udp_meet(struct lb_passing_udp *u, struct lb_gossip *gossip, struct lb_loop *loop)
{
	u->gossip = gossip;
	u->loop = loop;
	u->listener.receive = passing_udp_receive;
	lb_gossip_listen(gossip, LB_WIRE_CONVERSATIONS, &u->listener);
}

void lb_passing_udp_free(struct lb_passing_udp **pu)
{
	struct lb_passing_udp *u = LB_TAKE_PTR(*pu);

	if (!u)
		return;
	lb_own_flows_free(&u->own);
	lb_conversations_free(&u->conversations);
	free(u);
}

int lb_passing_udp_use(struct lb_passing_udp *u, const struct lb_passing_udp_tables *t)
{
	u->tables = *t;
	u->own_opts.table = t->flows;
	return lb_own_flows_new(&u->own, &u->own_opts);
}

void lb_passing_udp_set_peers(struct lb_passing_udp *u, const uint64_t ids[LB_FILTER_PEERS])
{
	for (uint32_t slot = 0; slot < LB_FILTER_PEERS; slot++)
		lb_conversations_set_peer(u->conversations, slot, ids[slot]);
	if (!u->tick.armed)
		lb_timer_start(u->loop, &u->tick, 0);
}

void lb_passing_udp_readdress(struct lb_passing_udp *u)
{
	if (u->own)
		lb_own_flows_look_again(u->own);
}

void lb_passing_udp_hold(struct lb_passing_udp *u, const struct lb_passing_key *key)
{
	lb_announced_hold(lb_conversations_own(u->conversations), lb_filter_hash(key));
}

void lb_passing_udp_hold_none(struct lb_passing_udp *u)
{
	lb_announced_release(lb_conversations_own(u->conversations));
}

uint32_t lb_passing_udp_awaited(const struct lb_passing_udp *u)
{
	return u->own && !u->has_filter ? UINT32_MAX : lb_conversations_awaited(u->conversations);
}
