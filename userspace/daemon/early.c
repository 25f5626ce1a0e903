/* SPDX-License-Identifier: MIT */
/* See early.h. In doubt a client waits in the backlog. */
#include "daemon/early.h"

#include <errno.h>

#include "backend/failover/backends.h"
#include "backend/pool.h"
#include "base/cleanup.h"
#include "config/listen.h"
#include "config/probe.h"
#include "config/source.h"
#include "kernel/graft/home.h"
#include "kernel/pin.h"
#include "kernel/pin_service.h"
#include "rule/limits/bandwidth_limit.h"
#include "service/parts/part.h"
#include "worker.h"

static bool early_can_bind(const struct lb_addr *addr)
{
	LB_AUTO_CLOSE int fd = socket(addr->sa.sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	const int one = 1;

	return !setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) &&
	       !bind(fd, &addr->sa, lb_addr_len(addr));
}

/* A drain begins with the backends' thread, and has to count the flows of an earlier daemon. */
static bool early_has_drains(const struct lb_service *s)
{
	for (const struct lb_rule *r = s->rules; r < s->rules + s->rules_count; r++)
		for (uint32_t i = 0; r->pool && i < r->pool->count; i++)
			if (r->pool->backends[i]->out & LB_BACKEND_DRAINS)
				return true;
	return false;
}

bool lb_early_is_possible(const struct lb_service *s)
{
	const struct lb_config *config = s->config;

	if (lb_service_state(s).role != LB_ROLE_STARTING || s->shares || config->cluster.enabled)
		return false;
	/* The start is going to fail, and would reset the clients. */
	if (config->metrics_enabled && !early_can_bind(&config->metrics_addr))
		return false;
	/* The backends' thread starts early too, and these two concern it. */
	for (size_t i = 0; i < lb_config_all_count(config); i++)
		if (lb_config_all_at(config, i)->same_host_bypass)
			return false;
	return !lb_config_first_source_client(config) && !early_has_drains(s) &&
	       lb_parts_ask_for(config, LB_CARRIER_SOCKMAP);
}

/* Whether the flows of an earlier daemon decide if a client is served, or by which backend. */
static bool early_needs_old_flows(const struct lb_rule_config *c)
{
	for (size_t i = 0; i < c->backends_count; i++)
		if (c->backends[i].max_connections)
			return true;
	return lb_config_has_rule_limit(c) || c->backend_connection_limit ||
	       c->client_connection_limit || c->sticky.enabled || c->on_down == LB_ON_DOWN_RESET;
}

/* Health checks may begin only when the programs are loaded. */
static bool early_needs_checks(const struct lb_rule_config *c)
{
	for (size_t i = 0; i < c->backends_count; i++)
		if (lb_config_awaits_check(c, &c->backends[i]))
			return true;
	return false;
}

/* An early client begins on `relay`, so a rule that names another path waits for it. */
static bool early_suits(const struct lb_rule_config *c)
{
	return (c->acceleration == LB_ACCELERATION_AUTO ||
		c->acceleration == LB_ACCELERATION_RELAY) &&
	       !lb_bandwidth_limit_is_set(&c->bandwidth_limit) && !early_needs_old_flows(c) &&
	       !early_needs_checks(c);
}

static bool early_may_inherit_flows(const struct lb_service *s)
{
	char name[LB_PIN_NAME_MAX];

	return lb_pin_name(s->name, name) || lb_pin_service_has(s->name, true) ||
	       lb_pin_service_has(s->name, false) || lb_graft_home_has_filters(name);
}

/* Which ports the grafts of an earlier daemon have is not known yet. */
static bool early_may_take_ports(const struct lb_service *s)
{
	return lb_parts_ask_for(s->config, LB_CARRIER_GRAFT) && !early_may_inherit_flows(s);
}

void lb_early_prepare_workers(struct lb_service *s)
{
	if (early_may_take_ports(s))
		for (uint32_t i = 0; i < s->workers_count; i++)
			lb_worker_await_grafts(s->workers[i]);
}

struct early_listeners {
	struct lb_pending_listeners *pending;
	const bool *waits; /* by rule */
};

/* A listener that fails stays pending, and the start tries it again with the others. */
static void early_listen(struct lb_worker *w, uint32_t index, void *arg)
{
	const struct early_listeners *e = arg;
	struct lb_pending_listeners *p = e->pending;

	for (struct lb_pending_listener *l = p->all; l < p->all + p->count; l++)
		if (l->worker == index && l->listener && !e->waits[l->at.rule->index])
			(void)lb_worker_listen(w, &l->listener);
}

int lb_early_accept(struct lb_service *s, struct lb_pending_listeners *p)
{
	LB_AUTO_FREE bool *waits = calloc(s->rules_count + 1, sizeof(*waits));

	if (!waits)
		return -ENOMEM;
	/* After a crash clients are already waiting, and only one may probe an ejected backend. */
	lb_part_saved_health.serve(s);
	for (size_t i = 0; i < s->rules_count; i++)
		waits[lb_rule_whole(&s->rules[i])->index] |= !early_suits(s->rules[i].config);
	lb_workers_do(s->workers, s->workers_count, early_listen,
		      &(struct early_listeners){p, waits});
	/* A result may end flows, and would miss those that are not adopted yet. */
	if (!early_may_inherit_flows(s))
		lb_backends_begin_checks(s->backends);
	return 0;
}
