/* SPDX-License-Identifier: MIT */
/* The steps of load.c that concern the rules. <root> is the tree that <config> was read from. */
#ifndef LB_CONFIG_RULES_H
#define LB_CONFIG_RULES_H

#include "config/config.h"

/* Fills in defaults that are taken from another key, and brings names into their usual form. */
void lb_config_rules_fill_in(struct lb_config *config, const struct lb_yaml_node *root,
			     struct lb_config_notices *notices);

/* Reads each `password_file`. Returns 0; -EINVAL with errors in <notices>; -ENOMEM. */
int lb_config_rules_read_passwords(struct lb_config *config, const struct lb_yaml_node *root,
				   struct lb_config_notices *notices);

/* Frees what the rules have gained beside the schema's fields. */
void lb_config_rules_free(struct lb_config *config);

/* Whether <is> holds for a backend of the rule or of one of its SNI routes. */
bool lb_config_has_backend(const struct lb_rule_config *rule,
			   bool (*is)(const struct lb_backend_config *b));
/* Whether the prefixes of `sticky` tell some clients of the rule from others. */
bool lb_config_sticks_per_client(const struct lb_rule_config *config);

#endif
