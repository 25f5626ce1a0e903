/* SPDX-License-Identifier: MIT */
/*
 * Connection limits of backends that several nodes share.
 *
 * cluster/limits calls select_look() and select_use() while it holds its own lock. So the pool's
 * lock is always taken after the lock of cluster/limits.
 */
#include <stdio.h>
#include <string.h>

#include "backend/balance/select_internal.h"
#include "base/cleanup.h"

static struct lb_select *select_of(struct lb_limits_holder *h)
{
	return lb_container_of(h, struct lb_select, holder);
}

/*
 * Starts to share the limit of <b> with other nodes once half of this node's part is in use. Other
 * nodes may have started earlier.
 */
static void select_follow(struct lb_select *sel, struct lb_backend *b, struct lb_limits *l,
			  uint64_t now_us)
{
	struct lb_share_label label = {.kind = LB_SHARE_BACKEND_CONNECTIONS,
				       .port = lb_addr_port(&b->addr)};
	struct lb_share_ask ask = {.limit.most = b->limit, .label = &label};
	bool near = sel->refused_before || lb_backend_active(b) * 2 >= lb_limits_own(l, b->limit);

	memcpy(label.rule, sel->holder.rule, sizeof(label.rule));
	lb_addr_to_bytes(&b->addr, label.addr);
	ask.key = lb_share_key(&label);
	b->shared = lb_limits_follow(l, &ask, near, now_us) && b->shared;
}

static void select_look(struct lb_limits_holder *h, struct lb_limits *l, bool strangers,
			uint64_t now_us)
{
	struct lb_select *sel = select_of(h);

	select_lock(sel);
	sel->refused_before = sel->refused > sel->queue.count ? sel->refused : sel->queue.count;
	sel->refused = 0;
	for (uint32_t i = 0; i < sel->pool->count; i++)
		if (select_shares_limit(sel, sel->pool->backends[i]))
			select_follow(sel, sel->pool->backends[i], l, now_us);
	lb_select_publish_all(sel); /* the number of nodes may have changed, too */
	select_unlock(sel);
}

/* The interface of a link-local address is not compared: each node has its own. */
static bool select_has_address(const struct lb_backend *b, const struct lb_share_label *label)
{
	uint8_t addr[sizeof(label->addr)];

	lb_addr_to_bytes(&b->addr, addr);
	return !memcmp(addr, label->addr, sizeof(addr)) && lb_addr_port(&b->addr) == label->port;
}

static void select_use(struct lb_limits_holder *h, const struct lb_share_label *label, uint32_t max,
		       struct lb_share_use *ret)
{
	struct lb_select *sel = select_of(h);

	select_lock(sel);
	for (uint32_t i = 0; i < sel->pool->count; i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (!select_has_address(b, label))
			continue;
		b->shared = true;
		b->share = max;
		lb_select_publish(sel, b);
		ret->most = b->limit;
		ret->used += (uint32_t)lb_backend_active(b);
	}
	/* Backends that have left the set may still have connections. */
	lb_list_for_each (node, &sel->pool->left) {
		const struct lb_backend *b = lb_container_of(node, struct lb_backend, node);

		ret->used += select_has_address(b, label) ? (uint32_t)lb_backend_active(b) : 0;
	}
	if (ret->most && sel->pool->count)
		ret->wanted = (sel->refused_before + sel->pool->count - 1) / sel->pool->count;
	lb_select_serve_queue(sel);
	select_unlock(sel);
}

void lb_select_share(struct lb_select *sel, struct lb_limits *limits, const char *rule)
{
	struct lb_limits *before = sel->limits;

	if (limits == before)
		return;
	if (before)
		lb_limits_remove_holder(before, &sel->holder);
	select_lock(sel);
	sel->limits = limits;
	for (uint32_t i = 0; i < sel->pool->count; i++)
		sel->pool->backends[i]->shared = false;
	lb_select_publish_all(sel);
	lb_select_serve_queue(sel);
	select_unlock(sel);
	if (!limits)
		return;
	sel->holder = (struct lb_limits_holder){
		.kind = LB_SHARE_BACKEND_CONNECTIONS, .use = select_use, .look = select_look};
	/* The schema keeps a rule's name below this size. */
	(void)snprintf(sel->holder.rule, sizeof(sel->holder.rule), "%s", rule);
	lb_limits_add_holder(limits, &sel->holder);
}
