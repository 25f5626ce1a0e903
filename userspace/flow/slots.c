/* SPDX-License-Identifier: MIT */
/* See slots.h. This file must never count a flow twice in any limit. */
#include "flow/slots.h"

#include "backend/balance/select.h"
#include "base/cleanup.h"
#include "rule/limits/client_connection_limit.h"
#include "rule/limits/rule_limit.h"
#include "rule/sticky.h"

/* A reload may add the limit at any time, but never takes it away. */
static struct lb_client_connection_limit *slots_client_limit(const struct lb_flow_slots *s)
{
	if (!s->rule)
		return NULL;
	return __atomic_load_n(&lb_rule_whole(s->rule)->client_connection_limit, __ATOMIC_ACQUIRE);
}

bool lb_slots_take_client(struct lb_flow_slots *s, const struct lb_addr *client, uint64_t now_ns)
{
	struct lb_client_connection_limit *limit = slots_client_limit(s);

	s->has_client_slot = limit && lb_client_connection_limit_take(limit, client, now_ns / 1000);
	return s->has_client_slot || !limit;
}

bool lb_slots_take_rule(struct lb_flow_slots *s)
{
	s->has_rule_slot = lb_rule_limit_take(s->rule->limit);
	return s->has_rule_slot;
}

bool lb_slots_end_wait(struct lb_flow_slots *s, struct lb_waiter *w)
{
	s->has_rule_slot = lb_rule_limit_dequeue(s->rule->limit, w);
	return s->has_rule_slot;
}

void lb_slots_hold_sticky(struct lb_flow_slots *s, const struct lb_addr *client,
			  const struct lb_backend *has)
{
	if (!s->sticky)
		s->sticky = lb_rule_hold_client(s->rule, client, has);
}

void lb_slots_adopt(struct lb_flow_slots *s, struct lb_backend *backend)
{
	s->vacated = false;
	if (!s->rule)
		return;
	if (backend)
		lb_select_adopt(s->rule->select, backend);
	lb_pool_put(&s->backend);
	s->backend = backend;
	lb_rule_limit_adopt(s->rule->limit);
	s->has_rule_slot = true;
}

void lb_slots_adopt_client(struct lb_flow_slots *s, const struct lb_addr *client)
{
	struct lb_client_connection_limit *limit = slots_client_limit(s);

	if (limit && !s->vacated && !s->has_client_slot)
		s->has_client_slot = lb_client_connection_limit_adopt(limit, client);
}

void lb_slots_inherit_client(struct lb_flow_slots *s, const struct lb_addr *client, uint32_t entry)
{
	struct lb_client_connection_limit *limit = slots_client_limit(s);

	s->has_client_slot = limit && lb_client_connection_limit_inherit(limit, client, entry);
}

void lb_slots_adopt_all(struct lb_flow_slots *s, struct lb_backend *backend,
			const struct lb_addr *client)
{
	lb_slots_adopt(s, backend);
	lb_slots_adopt_client(s, client);
	lb_slots_hold_sticky(s, client, backend);
}

struct lb_flow_slots lb_slots_move(struct lb_flow_slots *s)
{
	const struct lb_flow_slots all = *s;

	*s = (struct lb_flow_slots){.rule = s->rule};
	return all;
}

struct lb_flow_slots lb_slots_split(struct lb_flow_slots *s)
{
	struct lb_flow_slots counted = *s;

	counted.backend = s->backend && !s->vacated ? lb_pool_hold(s->backend) : NULL;
	counted.sticky = NULL;
	s->has_client_slot = s->has_rule_slot = false;
	s->vacated = true;
	return counted;
}

void lb_slots_vacate(struct lb_flow_slots *s, const struct lb_addr *client)
{
	struct lb_flow_slots counted = lb_slots_split(s);

	lb_slots_release(&counted, client);
}

void lb_slots_release_client(struct lb_flow_slots *s, const struct lb_addr *client)
{
	if (s->has_client_slot && client)
		lb_client_connection_limit_release(slots_client_limit(s), client);
	s->has_client_slot = false;
}

void lb_slots_release_backend(struct lb_flow_slots *s)
{
	if (s->vacated)
		lb_pool_put(&s->backend);
	else if (s->backend)
		lb_select_release(s->rule->select, LB_TAKE_PTR(s->backend));
}

/* The backend comes first: a client that gets the rule's slot asks for one next. */
void lb_slots_release(struct lb_flow_slots *s, const struct lb_addr *client)
{
	lb_slots_release_backend(s);
	if (s->has_rule_slot)
		lb_rule_limit_release(s->rule->limit);
	s->has_rule_slot = false;
	lb_slots_release_client(s, client);
	lb_rule_release_client(&s->sticky);
}
