/* SPDX-License-Identifier: MIT */
/* Checks that "tcp://" or "udp://" before an address agrees with the `protocol` of its rule. */
#ifndef LB_CONFIG_CHECK_SCHEME_H
#define LB_CONFIG_CHECK_SCHEME_H

#include "config/config.h"
#include "config/yaml.h"

/* Checks `listen` and all `backends`. <node> is rule number <index> in the tree. */
void lb_config_check_scheme(const struct lb_rule_config *rule, size_t index,
			    const struct lb_yaml_node *node, struct lb_config_notices *notices);

#endif
