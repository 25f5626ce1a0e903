/* SPDX-License-Identifier: MIT */
/* See dropped.h. Only the watching thread changes pools, so it reads them without the lock. */
#include "backend/failover/dropped.h"

#include <stdlib.h>

#include "backend/failover/absent.h"
#include "backend/failover/health.h"
#include "base/clock.h"
#include "config/probe.h"

/* An entry keeps what lbctl has set. Its backends are freed with their last flow. */
struct lb_dropped {
	struct lb_dropped *next;
	struct lb_pool_entry *entry; /* with a reference */
	uint64_t until_ms;
	uint32_t count;
	struct {
		struct lb_addr addr;
		struct lb_health_known known;
	} health[];
};

static bool dropped_is_overridden(const struct lb_pool_entry *e)
{
	return e->out != (e->config.drain ? LB_BACKEND_DRAINS : 0) ||
	       e->whole_weight != e->config.weight * LB_WEIGHT_UNIT;
}

static void dropped_add(const struct lb_rule *rule, struct lb_pool_entry *entry, uint32_t count)
{
	struct lb_dropped *d = calloc(1, sizeof(*d) + count * sizeof(d->health[0]));
	struct lb_pool *pool = rule->pool;

	/* Without memory, the backend returns as a new one. */
	if (!d)
		return;
	for (uint32_t i = 0; i < pool->count; i++) {
		if (pool->backends[i]->entry != entry)
			continue;
		d->health[d->count].addr = pool->backends[i]->addr;
		d->health[d->count++].known = lb_health_known(pool->backends[i]);
	}
	d->entry = lb_pool_hold_entry(entry);
	d->until_ms = lb_clock_ms() + rule->config->timeouts.drain_ms;
	d->next = pool->dropped;
	pool->dropped = d;
}

bool lb_dropped_note(const struct lb_rule *rule, struct lb_pool_entry *entry)
{
	bool matters = dropped_is_overridden(entry);
	uint32_t count = 0;

	for (uint32_t i = 0; i < rule->pool->count; i++) {
		const struct lb_backend *b = rule->pool->backends[i];

		if (b->entry != entry)
			continue;
		count++;
		matters = matters || b->out != entry->out || lb_backend_has_own_weight(b);
	}
	/* As a new backend, one that is up would have to wait for its first check. */
	if (matters || lb_config_awaits_check(rule->config, &entry->config))
		dropped_add(rule, entry, count);
	return matters;
}

struct lb_pool_entry *lb_dropped_find(const struct lb_pool *pool,
				      const struct lb_backend_config *config)
{
	/* What lbctl adds is new. */
	if (config->origin == LB_BACKEND_ADDED_NOW || config->origin == LB_BACKEND_BACK_NOW)
		return NULL;
	for (const struct lb_dropped *d = pool->dropped; d; d = d->next)
		if (lb_pool_entry_is(d->entry, config) && lb_clock_ms() < d->until_ms)
			return lb_pool_hold_entry(d->entry);
	return NULL;
}

static void dropped_restore_backend(const struct lb_rule *rule, const struct lb_dropped *d,
				    struct lb_backend *b)
{
	for (uint32_t i = 0; i < d->count; i++) {
		const struct lb_health_known *known = &d->health[i].known;

		/* The role of a server may have changed while it was not checked. */
		if (lb_addr_equal(&d->health[i].addr, &b->addr) &&
		    !(known->up && rule->config->health_check.role))
			lb_health_restore(b, known);
	}
}

void lb_dropped_restore(const struct lb_rule *rule, const struct lb_pool_entry *entry)
{
	const struct lb_dropped *d = rule->pool->dropped;

	while (d && d->entry != entry)
		d = d->next;
	for (uint32_t i = 0; d && i < rule->pool->count; i++)
		if (rule->pool->backends[i]->entry == entry)
			dropped_restore_backend(rule, d, rule->pool->backends[i]);
}

void lb_dropped_forget(struct lb_pool *pool, bool all)
{
	for (struct lb_dropped **link = &pool->dropped; *link;) {
		struct lb_dropped *d = *link;

		if (!all && lb_clock_ms() < d->until_ms && lb_list_empty(&d->entry->node)) {
			link = &d->next;
			continue;
		}
		*link = d->next;
		lb_pool_put_entry(d->entry);
		free(d);
	}
}
