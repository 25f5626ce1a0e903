/* SPDX-License-Identifier: MIT */
/* Merges the keys of an SNI route over those of its rule, as if it were a rule in lb.yaml. */
#ifndef LB_CONFIG_SNI_ROUTE_NODE_H
#define LB_CONFIG_SNI_ROUTE_NODE_H

#include "config/config.h"
#include "config/yaml.h"

/* A unit test holds these limits against the schema. */
#define LB_SNI_ROUTE_NODE_MAPPINGS 12u /* the route, and the blocks that it may inherit */
#define LB_SNI_ROUTE_NODE_KEYS     64u /* of one of them */

/* Space for the merged mappings. All other nodes are borrowed from the file's tree. */
struct lb_sni_route_node {
	struct lb_sni_route_mapping {
		struct lb_yaml_node node;
		struct lb_yaml_node *keys[LB_SNI_ROUTE_NODE_KEYS], *items[LB_SNI_ROUTE_NODE_KEYS];
	} all[LB_SNI_ROUTE_NODE_MAPPINGS];
	size_t count;
};

/*
 * Returns route number <route> of <rule> as a mapping in <space>. <node> is the rule in the tree,
 * which the schema has accepted. The mapping has the route's `backends`, but no routes and no
 * access lists.
 */
const struct lb_yaml_node *lb_sni_route_node_merge(struct lb_sni_route_node *space,
						   const struct lb_rule_config *rule,
						   const struct lb_yaml_node *node, size_t route);

#endif
