/* SPDX-License-Identifier: MIT */
/*
 * Merges inherited keys: those of `defaults` into a rule, and those of a rule into a route.
 *
 * Mappings are merged key by key at any depth. Own lists and single values replace inherited ones.
 * These keys are not inherited:
 *  - in a rule, keys and values that cannot hold for its protocol;
 *  - `enabled`, if the own mapping has keys: those turn the mapping on;
 *  - a key that an own one displaces (config/schema/relations.c), as `password` does with
 *    `password_file`;
 *  - in a route, all keys of a mapping that it turns off.
 */
#ifndef LB_CONFIG_INHERIT_H
#define LB_CONFIG_INHERIT_H

#include "config/config.h"
#include "config/yaml.h"

/* Builds nodes in <doc>. After a failure, its results are incomplete or NULL. */
struct lb_merger {
	struct lb_yaml *doc;
	int err;
	size_t nodes, text_bytes;        /* what has been inherited so far */
	const struct lb_rule_config *of; /* the rule whose route is merged; NULL: a rule is */
	bool udp;                        /* the protocol of the rule that is merged */
};

/* Like lb_yaml_new() and lb_yaml_add(), with the error in <m>. */
struct lb_yaml_node *lb_merger_new(struct lb_merger *m, enum lb_yaml_kind kind,
				   const struct lb_yaml_node *at);
void lb_merger_add(struct lb_merger *m, struct lb_yaml_node *node, struct lb_yaml_node *key,
		   struct lb_yaml_node *value);

/* Returns <rule> with what it inherits from <defaults>. Neither has to be valid. */
struct lb_yaml_node *lb_inherit_rule(struct lb_merger *m, struct lb_yaml_node *rule,
				     const struct lb_yaml_node *defaults);
/*
 * Returns route number <route> of <rule> as if it were a rule in lb.yaml; NULL: out of memory.
 * <node> is the rule in the tree, which the schema has accepted. The mapping has the route's
 * `backends`, but no routes and no access lists. Merged mappings are in the new document *space,
 * which the caller frees in every case. All other nodes are borrowed from the file's tree.
 */
const struct lb_yaml_node *lb_inherit_route(struct lb_yaml **space,
					    const struct lb_rule_config *rule,
					    const struct lb_yaml_node *node, size_t route);

/*
 * Warns where a key that the rule or route <own> has inherited defeats one of its own. What `<<`
 * brings counts as inherited too. <merged> has all keys in effect, and <path> is like "rules[3]".
 */
void lb_inherit_warn(const struct lb_yaml_node *own, const struct lb_yaml_node *merged,
		     const char *path, struct lb_config_notices *notices);

#endif
