/* SPDX-License-Identifier: MIT */
/* Decides which `source` holds for a backend: its own, or that of its rule. */
#ifndef LB_CONFIG_SOURCE_H
#define LB_CONFIG_SOURCE_H

#include "config/config.h"

struct lb_source_config {
	const struct lb_addr *own; /* addresses of this host; they belong to the configuration */
	size_t count;
	bool client; /* connections leave from the client's address */
};

struct lb_source_config lb_config_source(const struct lb_rule_config *rule,
					 const struct lb_backend_config *backend);

/* Whether `source: client` holds for a backend of <rule>, not counting those of its SNI routes. */
bool lb_config_rule_has_source_client(const struct lb_rule_config *rule);
/* Returns the first rule or SNI route for which it does, or NULL. */
const struct lb_rule_config *lb_config_first_source_client(const struct lb_config *config);

#endif
