/* SPDX-License-Identifier: MIT */
/* See for_checks.h. A context must last as long as its settings: a new one restarts checks. */
#include "tls/for_checks.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "config/probe.h"

/*
 * A context that loads the system's authorities takes tens of milliseconds to make, and a thousand
 * routes may inherit the same settings. So a new set looks at all others first.
 */
static struct lb_list all_sets = {&all_sets, &all_sets};

static bool contexts_is_same(const struct lb_backend_tls_config *a,
			     const struct lb_backend_tls_config *b)
{
	return !memcmp(a->files, b->files, sizeof(a->files)) && lb_config_is_same_tls(a, b);
}

struct lb_backend_tls *lb_check_contexts_find(const struct lb_check_contexts *set,
					      const struct lb_backend_tls_config *settings)
{
	for (size_t i = 0; set && i < set->count; i++)
		if (contexts_is_same(set->all[i].settings, settings))
			return set->all[i].tls;
	return NULL;
}

static struct lb_backend_tls *contexts_find_anywhere(const struct lb_backend_tls_config *settings)
{
	lb_list_for_each (node, &all_sets) {
		struct lb_backend_tls *found = lb_check_contexts_find(
			lb_container_of(node, struct lb_check_contexts, node), settings);

		if (found)
			return found;
	}
	return NULL;
}

/* Without settings, no CA is configured: the check succeeds when the backend speaks TLS at all. */
static int contexts_build(struct lb_backend_tls **ret, const struct lb_backend_tls_config *settings,
			  struct lb_tls_problem *problem)
{
	static const struct lb_backend_tls_config any = {
		.policy = {LB_TLS_VERSION_1_2, LB_TLS_VERSION_1_3}, .resume = true};

	if (!settings->enabled)
		return lb_backend_tls_new(ret, &any, false, problem);
	return lb_backend_tls_new(ret, settings, !settings->ignore_verify, problem);
}

/* Sets the key of the context that was made for <b>. Returns 0 or -ENOMEM. */
static int contexts_name(struct lb_check_context *c, const struct lb_rule_config *rule,
			 const struct lb_backend_config *b)
{
	if (c->settings == &rule->backend_tls)
		return 0;
	if (c->settings == &rule->health_check.tls_settings)
		c->key = strdup("health_check.tls_settings");
	else if (asprintf(&c->key, "backends[%s].check.tls_settings", b->addr) < 0)
		c->key = NULL;
	return c->key ? 0 : -ENOMEM;
}

static int contexts_add(struct lb_check_contexts *set, const struct lb_backend_tls_config *settings,
			const struct lb_check_contexts *old, struct lb_tls_problem *problem)
{
	struct lb_check_context *c = &set->all[set->count++];
	struct lb_backend_tls *before = lb_check_contexts_find(old, settings);
	int err;

	c->settings = settings;
	if (!before)
		before = contexts_find_anywhere(settings);
	if (before) {
		c->tls = lb_backend_tls_hold(before);
		return 0;
	}
	err = contexts_build(&c->tls, settings, problem);
	/* At the start, newer files do no harm: the first reload reads them once more. */
	if (!err && old && settings->enabled && !lb_backend_tls_has_same_files(settings))
		return -EAGAIN;
	return err;
}

int lb_check_contexts_new(struct lb_check_contexts **ret, const struct lb_rule_config *rule,
			  const struct lb_check_contexts *old, struct lb_tls_problem *problem)
{
	LB_AUTO(lb_check_contexts_free) struct lb_check_contexts *set = NULL;
	int err = 0;

	for (size_t i = 0; i < rule->backends_count && !err; i++) {
		const struct lb_backend_config *b = &rule->backends[i];
		const struct lb_backend_tls_config *settings = lb_config_check_target(rule, b).tls;

		if (!lb_config_is_checked(rule, b) || !settings ||
		    lb_check_contexts_find(set, settings))
			continue;
		if (!set)
			set = calloc(1, sizeof(*set) + rule->backends_count * sizeof(set->all[0]));
		err = set ? contexts_add(set, settings, old, problem) : -ENOMEM;
		if (!err)
			err = contexts_name(&set->all[set->count - 1], rule, b);
	}
	if (err)
		return err;
	if (set)
		lb_list_append(&all_sets, &set->node);
	*ret = LB_TAKE_PTR(set);
	return 0;
}

void lb_check_contexts_free(struct lb_check_contexts **pset)
{
	struct lb_check_contexts *set = *pset;

	if (!set)
		return;
	*pset = NULL;
	if (set->node.next) /* else it was not completed */
		lb_list_remove(&set->node);
	for (size_t i = 0; i < set->count; i++) {
		lb_backend_tls_free(&set->all[i].tls);
		free(set->all[i].key);
	}
	free(set);
}
