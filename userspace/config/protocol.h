/* SPDX-License-Identifier: MIT */
/*
 * What follows from a rule's `protocol`: other defaults, and keys and values that cannot hold.
 *
 * Those are errors. But a TCP and a UDP rule often share a YAML anchor. If the anchor brings a key
 * that the rule can ignore without a danger, the rule ignores it with a warning.
 */
#ifndef LB_CONFIG_PROTOCOL_H
#define LB_CONFIG_PROTOCOL_H

#include "config/config.h"
#include "config/yaml.h"

/*
 * Fills in the defaults of the rule's protocol, and gives ignored keys their defaults. <node> is
 * rule number <index> in the tree. Pure; any thread.
 */
void lb_config_protocol_apply(struct lb_rule_config *rule, size_t index,
			      const struct lb_yaml_node *node, struct lb_config_notices *notices);

#endif
