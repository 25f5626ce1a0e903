/* SPDX-License-Identifier: MIT */
/*
 * The shared limits of the nodes in a simulated cluster. <user> of struct sim_node points to them.
 */
#ifndef LB_UNIT_LIMITS_CLUSTER_LIMITS_H
#define LB_UNIT_LIMITS_CLUSTER_LIMITS_H

#include "cluster/limits.h"

#include "unit/cluster/sim.h"

static inline void limits_came(struct sim_node *n, uint64_t sender, const uint8_t *bytes,
			       size_t len)
{
	lb_limits_receive(n->user, sender, bytes, len, sim_clock(n));
}

static inline void limits_changed(struct sim_node *n, uint64_t id, enum lb_member_event e)
{
	if (e == LB_MEMBER_JOINED)
		assert_int_equal(lb_limits_join(n->user, id, sim_clock(n)), 0);
	else if (e == LB_MEMBER_DIED)
		lb_limits_silent(n->user, id);
	else if (e == LB_MEMBER_WENT || e == LB_MEMBER_FORGOTTEN)
		lb_limits_withdraw(n->user, id, sim_clock(n));
}

static inline void limits_say(void *arg, uint64_t id, const uint8_t *bytes, size_t len)
{
	struct sim_node *n = arg;

	(void)lb_member_say(n->g, id, LB_WIRE_SHARES, bytes, len);
}

static inline void limits_tick(struct sim_node *n)
{
	lb_limits_tick(n->user, sim_clock(n), limits_say, n);
}

/*
 * Creates the shared limits of a node. The caller frees them. <session> must differ at each start
 * of the node.
 */
static inline struct lb_limits *limits_open(struct sim_node *n, uint32_t session,
					    uint32_t nodes_min)
{
	const struct lb_limits_params p = {
		.self = n->id,
		.session = session,
		.nodes_min = nodes_min,
		.nodes_max = 64,
		.section_max = lb_member_section_max(),
	};
	struct lb_limits *l;

	assert_int_equal(lb_limits_new(&l, &p, sim_clock(n)), 0);
	n->user = l;
	return l;
}

/*
 * Connects the shared limits of all nodes to the simulated network, and runs it until the nodes
 * know each other. Call limits_open() for each node before.
 */
static inline void limits_meet(struct sim *s)
{
	s->on_shares = limits_came;
	s->on_changed = limits_changed;
	sim_until(s, s->count, 30 * SIM_SECOND);
}

#endif
