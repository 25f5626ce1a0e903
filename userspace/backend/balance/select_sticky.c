/* SPDX-License-Identifier: MIT */
/* Decides whether a sticky client (sticky.h) stays with its backend. Else select.c selects. */
#include "backend/balance/select_internal.h"
#include "backend/balance/sticky.h"
#include "backend/balance/tried.h"

/*
 * For so long, clients with open flows stay with a backend that is down. Without an end, a client
 * whose UDP flows overlap would never leave a silent server.
 */
#define DOUBT_MS 30000u

void lb_select_set_sticky(struct lb_select *sel, const struct lb_rule_config *rule)
{
	bool resets = rule->on_down == LB_ON_DOWN_RESET;

	select_lock(sel);
	sel->sticky = (struct select_sticky){
		.shared = rule->sticky.table != NULL,
		.keeps = !resets,
		.leaves_backups = rule->on_up == LB_ON_UP_RESET_BACKUPS,
		.is_checked = rule->health_check.enabled,
		.one_writer =
			lb_sticky_joins_all(&rule->sticky) && resets && rule->health_check.enabled,
	};
	select_unlock(sel);
}

/* Whether the state of <b> lets the client of <ask> stay. */
static bool select_sticky_is_usable(const struct lb_select *sel, struct lb_backend *b,
				    const struct lb_select_ask *ask)
{
	struct lb_sticky_client *c = ask->sticky;
	/* A drain ends when the clients have left by themselves, or at its deadline. */
	uint8_t out = __atomic_load_n(&b->out, __ATOMIC_RELAXED) & (uint8_t)~LB_BACKEND_DRAINS;
	uint64_t now_ms, until_ms;

	/* The further connections of the client that probes a backend belong there too. */
	if (lb_backend_probation(b) == LB_PROBATION_PROBED && lb_sticky_has_other_flows(c))
		out &= (uint8_t)~LB_BACKEND_EJECTED;
	if (!sel->sticky.shared)
		return !out;
	now_ms = __atomic_load_n(&c->held_ms, __ATOMIC_RELAXED);
	until_ms = __atomic_load_n(&b->drain_until_ms, __ATOMIC_RELAXED);
	/* A rule in which the server does not drain gives it new clients even then. */
	if (until_ms && until_ms <= now_ms)
		return false;
	if (out != LB_BACKEND_DOWN || !sel->sticky.keeps || lb_sticky_is_one_client(c->table))
		return !out;
	/* A session that lives on, such as one of FTP, needs its further flows on that server. */
	if (!b->doubted_ms && !ask->foresees)
		b->doubted_ms = now_ms;
	return now_ms < (b->doubted_ms ?: now_ms) + DOUBT_MS &&
	       !__atomic_load_n(&c->failed, __ATOMIC_RELAXED) && lb_sticky_has_other_flows(c);
}

/* Whether the connection of <ask> stays with <b>, which may be full. */
static bool select_sticky_stays(const struct lb_select *sel, struct lb_backend *b,
				const struct lb_select_ask *ask)
{
	if (!select_sticky_is_usable(sel, b, ask))
		return false;
	if (lb_tried_has(ask->tried, ask->tried_count, b->id) || !select_is_reachable(b, ask))
		return false;
	if (ask->backups == LB_SELECT_BACKUPS_ONLY)
		return b->backup;
	return !b->backup || !sel->sticky.leaves_backups || b->tier <= lb_select_serving_tier(sel);
}

struct lb_backend *lb_select_sticky_backend(const struct lb_select *sel,
					    const struct lb_select_ask *ask)
{
	struct lb_sticky_client *c = ask->sticky;
	uint64_t identity = __atomic_load_n(&c->backend, __ATOMIC_RELAXED);
	uint32_t last = __atomic_load_n(&c->index, __ATOMIC_RELAXED);
	const struct lb_pool *pool = sel->pool;

	/* From where it was last time. Several addresses of a host name may share an identity. */
	for (uint32_t n = 0; identity && n < pool->count; n++) {
		uint32_t i = (last + n) % pool->count;

		if (lb_sticky_identity(c->table, pool->backends[i]) != identity ||
		    !select_sticky_stays(sel, pool->backends[i], ask))
			continue;
		__atomic_store_n(&c->index, i, __ATOMIC_RELAXED);
		return pool->backends[i];
	}
	return NULL;
}

bool lb_select_sticky_is_elsewhere(const struct lb_select *sel, const struct lb_select_ask *ask,
				   const struct lb_backend *b)
{
	const struct lb_select_ask untried = {.sticky = ask->sticky, .foresees = ask->foresees};
	const struct lb_backend *own = lb_select_sticky_backend(sel, &untried);
	const struct lb_sticky *table = ask->sticky->table;

	return own && lb_sticky_identity(table, own) != lb_sticky_identity(table, b);
}

/*
 * Whether only health checks move <c> off <b>. Where all clients are one, <b> may have refused just
 * the address of this one.
 */
static bool select_sticky_ties(const struct lb_select *sel, const struct lb_sticky_client *c,
			       const struct lb_backend *b)
{
	if (!lb_backend_is_eligible(b) || !b->config->check.enabled)
		return false;
	return (sel->sticky.one_writer && lb_backend_active(b)) ||
	       (sel->sticky.is_checked && lb_sticky_is_one_client(c->table) &&
		lb_backend_keeps_clients(b));
}

/*
 * The client's address cannot reach <own>. That is no reason to move all clients to another server,
 * unless none of them can. Only health checks move them off the one server that writes.
 */
static bool select_sticky_ties_address(const struct lb_select *sel, const struct lb_backend *own,
				       const struct lb_select_ask *ask)
{
	const struct lb_sticky *table = ask->sticky->table;

	return sel->sticky.one_writer ||
	       (lb_sticky_is_one_client(table) &&
		lb_way_back_verdict(&own->way_back, ask->origin) != LB_WAY_BACK_BACKEND);
}

bool lb_select_sticky_is_tied(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	const struct lb_select_ask untried = {.sticky = ask->sticky, .foresees = ask->foresees};
	const struct lb_backend *own;

	if (!ask->tried_count && !ask->origin)
		return false;
	own = lb_select_sticky_backend(sel, &untried);
	if (!own)
		return false;
	if (!select_is_reachable(own, ask))
		return select_sticky_ties_address(sel, own, ask);
	return ask->tried_count && select_sticky_ties(sel, ask->sticky, own);
}

void lb_select_sticky_failed(struct lb_select *sel, struct lb_sticky_client *c, uint64_t id,
			     bool forgets)
{
	select_lock(sel);
	for (uint32_t i = 0; i < sel->pool->count; i++)
		if (sel->pool->backends[i]->id == id &&
		    !select_sticky_ties(sel, c, sel->pool->backends[i]))
			lb_sticky_failed(c, lb_sticky_identity(c->table, sel->pool->backends[i]),
					 forgets);
	select_unlock(sel);
}

void lb_select_end_doubt(struct lb_select *sel, struct lb_backend *b)
{
	select_lock(sel);
	if (__atomic_load_n(&b->out, __ATOMIC_RELAXED) & LB_BACKEND_DOWN)
		b->doubted_ms = 1; /* long ago */
	select_unlock(sel);
}
