/* SPDX-License-Identifier: MIT */
/* Decides whether a sticky client (sticky.h) stays with its backend. Else select.c selects. */
#include "balance/select_internal.h"
#include "balance/sticky.h"
#include "balance/tried.h"

/* Whether the connection of <ask> stays with <b>, which may be full. */
static bool select_sticky_stays(const struct lb_select *sel, const struct lb_backend *b,
				const struct lb_select_ask *ask)
{
	/* A drain ends when the clients have left by themselves, or at its deadline. */
	if (__atomic_load_n(&b->out, __ATOMIC_RELAXED) & ~LB_BACKEND_DRAINS)
		return false;
	if (lb_tried_has(ask->tried, ask->tried_count, b->id) || !select_is_reachable(b, ask))
		return false;
	if (ask->backups == LB_SELECT_BACKUPS_ONLY)
		return b->backup;
	return !b->backup || !lb_sticky_leaves_backups(ask->sticky->table) ||
	       b->tier <= lb_select_serving_tier(sel);
}

struct lb_backend *lb_select_sticky_backend(const struct lb_select *sel,
					    const struct lb_select_ask *ask)
{
	struct lb_sticky_client *c = ask->sticky;
	uint64_t identity = __atomic_load_n(&c->backend, __ATOMIC_RELAXED);
	const struct lb_pool *pool = sel->pool;

	/* From where it was last time. Several addresses of a host name may share an identity. */
	for (uint32_t n = 0; identity && n < pool->count; n++) {
		uint32_t i = (c->index + n) % pool->count;

		if (pool->backends[i]->identity != identity ||
		    !select_sticky_stays(sel, pool->backends[i], ask))
			continue;
		c->index = i;
		return pool->backends[i];
	}
	return NULL;
}

static bool select_sticky_ties(const struct lb_sticky_client *c, const struct lb_backend *b)
{
	return lb_sticky_is_one_writer(c->table) && lb_backend_is_eligible(b) &&
	       b->config->check.enabled && lb_backend_active(b);
}

/*
 * The client's address cannot reach <own>. That is no reason to move all clients to another server,
 * unless none of them can. Only health checks move them off the one server that writes.
 */
static bool select_sticky_ties_address(const struct lb_backend *own,
				       const struct lb_select_ask *ask)
{
	const struct lb_sticky *table = ask->sticky->table;

	return lb_sticky_is_one_writer(table) ||
	       (lb_sticky_is_one_client(table) &&
		lb_way_back_verdict(&own->way_back, ask->origin) != LB_WAY_BACK_BACKEND);
}

bool lb_select_sticky_is_tied(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	const struct lb_select_ask untried = {.sticky = ask->sticky};
	const struct lb_backend *own;

	if (!ask->tried_count && !ask->origin)
		return false;
	own = lb_select_sticky_backend(sel, &untried);
	if (!own)
		return false;
	if (!select_is_reachable(own, ask))
		return select_sticky_ties_address(own, ask);
	return ask->tried_count && select_sticky_ties(ask->sticky, own);
}

void lb_select_sticky_failed(struct lb_select *sel, struct lb_sticky_client *c, uint64_t id)
{
	select_lock(sel);
	for (uint32_t i = 0; i < sel->pool->count; i++)
		if (sel->pool->backends[i]->id == id &&
		    !select_sticky_ties(c, sel->pool->backends[i]))
			lb_sticky_failed(c, sel->pool->backends[i]->identity);
	select_unlock(sel);
}
