/* SPDX-License-Identifier: MIT */
/* See config/source.h. A backend's `source` replaces that of its rule as a whole. */
#include "config/source.h"

#include "config/sni_routes.h"

struct lb_source_config lb_config_source(const struct lb_rule_config *rule,
					 const struct lb_backend_config *backend)
{
	if (backend->source_count || backend->source_client)
		return (struct lb_source_config){backend->source, backend->source_count,
						 backend->source_client};
	return (struct lb_source_config){rule->source, rule->source_count, rule->source_client};
}

bool lb_config_rule_has_source_client(const struct lb_rule_config *rule)
{
	if (rule->has_one_source)
		return rule->backends_count && rule->source_client;
	for (size_t i = 0; i < rule->backends_count; i++)
		if (lb_config_source(rule, &rule->backends[i]).client)
			return true;
	return false;
}

const struct lb_rule_config *lb_config_first_source_client(const struct lb_config *config)
{
	for (size_t i = 0; i < lb_config_all_count(config); i++)
		if (lb_config_rule_has_source_client(lb_config_all_at(config, i)))
			return lb_config_all_at(config, i);
	return NULL;
}
