/* SPDX-License-Identifier: MIT */
/* See ready.h. This file must never quote a name that a client has sent. */
#include "service/ready.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

/* The backends of a rule, each counted once. */
struct ready_tally {
	uint32_t serving, down, taken_out;
};

/* Finds the rule in service with this name, or else the SNI route. The service is held. */
static const struct lb_rule *ready_find(const struct lb_service *s, const char *name)
{
	const struct lb_rule *rules, *sni_route = NULL;
	size_t count = lb_service_rules(s, &rules);

	for (size_t i = 0; i < count; i++) {
		if (!rules[i].config || lb_service_is_gone(s, i) ||
		    strcmp(rules[i].config->name, name) != 0)
			continue;
		if (!rules[i].of)
			return &rules[i];
		sni_route = &rules[i];
	}
	return sni_route;
}

/* An ejected backend serves: clients try it when no other one is left. */
static void ready_count_pool(struct lb_pool *pool, struct ready_tally *tally)
{
	pthread_mutex_lock(&pool->lock);
	for (uint32_t i = 0; i < pool->count; i++) {
		uint8_t out = __atomic_load_n(&pool->backends[i]->out, __ATOMIC_RELAXED);

		if (out & (LB_BACKEND_DRAINS | LB_BACKEND_DISABLED))
			tally->taken_out++;
		else if (out & LB_BACKEND_DOWN)
			tally->down++;
		else
			tally->serving++;
	}
	pthread_mutex_unlock(&pool->lock);
}

/* The service is held. */
static int ready_check_backends(const struct lb_service *s, const struct lb_rule *rule, char *why)
{
	const struct lb_rule *rules;
	size_t count = lb_service_rules(s, &rules);
	struct ready_tally tally = {};

	for (size_t i = 0; i < count; i++)
		if (rules[i].config && !lb_service_is_gone(s, i) && lb_rule_is(&rules[i], rule->id))
			ready_count_pool(rules[i].pool, &tally);
	if (tally.serving)
		return 0;
	if (tally.down || tally.taken_out)
		(void)snprintf(
			why, LB_READY_WHY_MAX,
			"not ready: no backend of rule %s takes clients: %u down, %u drained "
			"or disabled",
			rule->config->name, tally.down, tally.taken_out);
	else
		(void)snprintf(why, LB_READY_WHY_MAX,
			       "not ready: no backend of rule %s has an address",
			       rule->config->name);
	return -EAGAIN;
}

static int ready_check_daemon(const struct lb_service *s, char *why)
{
	if (lb_service_is_ready(s))
		return 0;
	(void)snprintf(why, LB_READY_WHY_MAX,
		       "not ready: the daemon is starting, or was told to stop");
	return -EAGAIN;
}

int lb_ready_check(struct lb_service *s, const char *name, char why[LB_READY_WHY_MAX])
{
	const struct lb_rule *rule;
	int err = ready_check_daemon(s, why);

	if (!name)
		return err;
	lb_service_hold(s);
	rule = ready_find(s, name);
	if (!rule) {
		(void)snprintf(why, LB_READY_WHY_MAX,
			       "no rule has this name; `lbctl status` lists them");
		err = -ENOENT;
	} else if (!err) {
		err = ready_check_backends(s, rule, why);
	}
	lb_service_let_go(s);
	return err;
}
