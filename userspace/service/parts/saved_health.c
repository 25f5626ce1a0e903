/* SPDX-License-Identifier: MIT */
/*
 * Keeps in the state file which backends are out of service for their health. Under the key
 * "unhealthy", each has `rule`, `backend` and `address`, and `down` or `ejected` is true.
 *
 * A start cannot know how old that is. So a backend that was down only awaits its first check, and
 * one that was ejected only needs a probe. Neither loses a flow for what the file says.
 */
#include <errno.h>
#include <string.h>

#include "backend/balance/select.h"
#include "backend/failover/backends.h"
#include "backend/failover/health.h"
#include "backend/failover/rebalance.h"
#include "base/cleanup.h"
#include "base/server_addr.h"
#include "config/probe.h"
#include "service/parts/part.h"

#define KEY "unhealthy"

/* --- saving: the watching thread, which reads the pools without their locks ------------------- */

struct saving {
	struct lb_backends *backends;
	json_t *list;
	int err;
};

static void saved_health_add(struct saving *w, const struct lb_rule *rule,
			     const struct lb_backend *b)
{
	const struct lb_health_check_config *check = &rule->config->health_check;
	bool begins_down = check->role || check->initial == LB_HEALTH_CHECK_INITIAL_UNKNOWN;
	bool down = b->out & LB_BACKEND_DOWN && !begins_down, ejected = lb_backend_is_unproven(b);
	char addr[LB_ADDR_STR_MAX];

	if ((down || ejected) &&
	    json_array_append_new(w->list,
				  json_pack("{s:s,s:s,s:s,s:b,s:b}", "rule", rule->config->name,
					    "backend", b->config->addr, "address",
					    lb_server_addr_format(&b->addr, addr), "down", down,
					    "ejected", ejected)))
		w->err = -ENOMEM;
}

static void saved_health_list(void *arg)
{
	struct saving *w = arg;
	struct lb_rule *rules;
	size_t count = lb_backends_rules(w->backends, &rules);

	for (size_t i = 0; i < count; i++)
		for (uint32_t j = 0;
		     lb_backends_is_served(w->backends, i) && j < rules[i].pool->count; j++)
			saved_health_add(w, &rules[i], rules[i].pool->backends[j]);
}

static int saved_health_save(struct lb_service *s, const struct lb_parcel *p)
{
	struct saving w = {.backends = s->backends, .list = json_array()};

	lb_backends_call(s->backends, saved_health_list, &w);
	return lb_parcel_put(p, KEY, w.list) ?: w.err;
}

/* --- restoring -------------------------------------------------------------------------------- */

/* Finds the backend of <item> and its rule, if <key> is true there. */
static struct lb_backend *saved_health_find(const struct lb_service *s, json_t *item,
					    const char *key, const struct lb_rule **rule)
{
	const char *name, *entry, *text;
	struct lb_addr addr;

	if (!json_is_true(json_object_get(item, key)) ||
	    json_unpack(item, "{s:s,s:s,s:s}", "rule", &name, "backend", &entry, "address",
			&text) ||
	    lb_server_addr_parse(text, &addr))
		return NULL;
	*rule = lb_backends_find_rule(s->backends, name);
	for (uint32_t i = 0; *rule && i < (*rule)->pool->count; i++) {
		struct lb_backend *b = (*rule)->pool->backends[i];

		if (lb_addr_equal(&b->addr, &addr) && !strcmp(b->config->addr, entry))
			return b;
	}
	return NULL;
}

/* Where no backend would be left, clients fare better with a try at those that were down. */
static void saved_health_spare_last(const struct lb_rule *rule)
{
	uint32_t all, eligible;

	lb_pool_count(rule->pool, &all, &eligible);
	for (uint32_t i = 0; i < all && !eligible; i++) {
		struct lb_backend *b = rule->pool->backends[i];

		if (!b->awaited || lb_config_awaits_check(rule->config, b->config))
			continue;
		b->awaited = false;
		lb_select_mark_only(rule->select, b, LB_BACKEND_DOWN, false);
	}
}

/* No other thread runs yet, and the backends have what lbctl has set. */
static int saved_health_restore(struct lb_service *s, const struct lb_parcel *p)
{
	json_t *list = s->saved_health = json_incref(json_object_get(p->json, KEY));

	for (size_t i = 0; i < json_array_size(list); i++) {
		const struct lb_rule *rule;
		struct lb_backend *b = saved_health_find(s, json_array_get(list, i), "down", &rule);

		if (b && lb_config_is_checked(rule->config, b->config))
			lb_select_await_only(rule->select, b);
	}
	for (size_t i = 0; json_array_size(list) && i < s->rules_count; i++) {
		saved_health_spare_last(&s->rules[i]);
		lb_rebalance_now(&s->rules[i]);
	}
	return 0;
}

static void saved_health_eject(void *service)
{
	const struct lb_service *s = service;

	for (size_t i = 0; i < json_array_size(s->saved_health); i++) {
		const struct lb_rule *rule;
		struct lb_backend *b =
			saved_health_find(s, json_array_get(s->saved_health, i), "ejected", &rule);

		/* An ejection that ends at once puts the backend on probation. */
		if (b)
			lb_health_restore(b, &(struct lb_health_known){.ejected_ms = 1});
	}
}

static void saved_health_close(struct lb_service *s)
{
	json_decref(LB_TAKE_PTR(s->saved_health));
}

static void saved_health_serve(struct lb_service *s)
{
	if (json_array_size(s->saved_health))
		lb_backends_call(s->backends, saved_health_eject, s);
	saved_health_close(s);
}

const struct lb_part lb_part_saved_health = {
	.serve = saved_health_serve,
	.occasions = LB_AT_FILE,
	.save = saved_health_save,
	.restore = saved_health_restore,
	.close = saved_health_close,
};
