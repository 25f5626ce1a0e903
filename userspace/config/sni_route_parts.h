/* SPDX-License-Identifier: MIT */
/*
 * Lets code that completes or checks a rule do the same for SNI routes with settings of their own.
 * A rule's parts are the rule itself, together with its routes that have no settings, and each
 * route that has some.
 */
#ifndef LB_CONFIG_SNI_ROUTE_PARTS_H
#define LB_CONFIG_SNI_ROUTE_PARTS_H

#include "config/config.h"
#include "config/yaml.h"

/*
 * Treats <part> as rule number <index>, whose node is <node>. For a route, part->of is its rule,
 * and both pointers are only valid during the call.
 */
typedef void (*lb_config_part_fn)(void *arg, struct lb_rule_config *part, size_t index,
				  const struct lb_yaml_node *node,
				  struct lb_config_notices *notices);

/*
 * Calls <fn> for each part of <rule>, first for the rule itself. What <fn> changes in the settings
 * of a route is kept. Its messages get the route's path. A message about an inherited key is given
 * once, and one that begins with "does nothing" only if that is so for all parts with the key.
 * A rule that the load has skipped (config/reuse.h) has no parts.
 */
void lb_config_each_part(struct lb_rule_config *rule, size_t index, const struct lb_yaml_node *node,
			 struct lb_config_notices *notices, lb_config_part_fn fn, void *arg);

#endif
