/* SPDX-License-Identifier: MIT */
/* See find.h. The clues weigh as they do between two configurations: see service/recognise.c. */
#include "rule/find.h"

#include "config/listen.h"

/* The name counts more than either of the others, but less than both. */
enum { FIT_NAME = 3, FIT_LISTENER = 2, FIT_SERVER = 2 };

static bool rule_find_is_named(const struct lb_rule *rule, uint32_t hash)
{
	const char *name = rule->config->name, *former = rule->former_name;

	return lb_hash_name(name) == hash ||
	       (former && former != name && lb_hash_name(former) == hash);
}

/* Returns the sum of the clues that speak for <rule>; 0: they are too weak. */
static unsigned int rule_find_fit(const struct lb_rule *rule, const struct lb_rule_clues *c)
{
	const struct lb_rule_config *whole = lb_rule_whole(rule)->config;
	bool named = rule_find_is_named(rule, c->hash), serves;
	bool listens = lb_config_serves_address(whole, &c->listener);

	if (lb_config_is_udp(whole) || (!named && !listens))
		return 0;
	/* A client without a server has no route yet. */
	serves = c->server.sa.sa_family ? lb_pool_has(rule->pool, &c->server) : !rule->of;
	/* All routes of a rule have its address, so that alone does not tell which one it is. */
	if (!named && !serves && whole->sni_count)
		return 0;
	return (named ? FIT_NAME : 0) + (listens ? FIT_LISTENER : 0) + (serves ? FIT_SERVER : 0);
}

const struct lb_rule *lb_rule_find(const struct lb_rule *rules, size_t count,
				   const struct lb_rule_clues *clues)
{
	const struct lb_rule *found = NULL;
	unsigned int best = 0;

	for (size_t i = 0; i < count && best < FIT_NAME + FIT_LISTENER + FIT_SERVER; i++) {
		unsigned int fit =
			lb_rule_is_visible(&rules[i]) ? rule_find_fit(&rules[i], clues) : 0;

		if (fit > best) {
			best = fit;
			found = &rules[i];
		}
	}
	return found;
}
