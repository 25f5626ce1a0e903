/* SPDX-License-Identifier: MIT */
/* Finds what no single row of the schema can see: keys that contradict each other. */
#ifndef LB_CONFIG_CHECK_CHECK_H
#define LB_CONFIG_CHECK_CHECK_H

#include "config/config.h"
#include "config/yaml.h"

/*
 * Checks <config>, which was read from <root> without an error. Errors and warnings go to
 * <notices>. 0 or -ENOMEM. Pure; any thread.
 */
int lb_config_check(const struct lb_config *config, const struct lb_yaml_node *root,
		    struct lb_config_notices *notices);

/*
 * Finds backends that the rule lists twice. <node> is rule number <index> in the tree. Implemented
 * in check/backends.c; called by lb_config_check().
 */
void lb_config_check_backends(const struct lb_rule_config *rule, size_t index,
			      const struct lb_yaml_node *node, struct lb_config_notices *notices);
/*
 * Merges the entries that name the same backend into one, with the sum of their weights. List
 * positions no longer match the file afterwards.
 */
void lb_config_merge_backends(struct lb_config *config);
/*
 * Finds keys that have no effect because of other keys of the rule. Implemented in
 * check/effect.c; called by lb_config_check().
 */
void lb_config_check_effect(const struct lb_rule_config *rule, size_t index,
			    const struct lb_yaml_node *node, struct lb_config_notices *notices);
/*
 * Checks when, where and how health checks connect. Implemented in check/probe.c; called by
 * lb_config_check().
 */
void lb_config_check_probe(const struct lb_rule_config *rule, size_t index,
			   const struct lb_yaml_node *node, struct lb_config_notices *notices);
/*
 * Finds address families that `source: client` keeps apart. Implemented in check/source.c;
 * called by lb_config_check().
 */
void lb_config_check_source(const struct lb_rule_config *rule, size_t index,
			    const struct lb_yaml_node *node, struct lb_config_notices *notices);
/*
 * Compares the rules and routes that should give a client the same server. Implemented in
 * check/affinity.c; called by lb_config_check().
 */
int lb_config_check_affinity(const struct lb_config *config, const struct lb_yaml_node *root,
			     struct lb_config_notices *notices);
/* Checks the routes. Implemented in check/routes.c; called by lb_config_check(). */
int lb_config_check_routes(const struct lb_config *config, const struct lb_yaml_node *root,
			   struct lb_config_notices *notices);
/*
 * Warns about the `routes` of a rule that earlier routes leave no client. Implemented in
 * check/route_order.c; called by lb_config_check_routes().
 */
void lb_config_check_route_order(const struct lb_rule_config *rule, size_t index,
				 const struct lb_yaml_node *node,
				 struct lb_config_notices *notices);
/*
 * Checks that listeners do not collide and that no connection loops back to its own rule.
 * Implemented in check/addresses.c; called by lb_config_check().
 */
int lb_config_check_addresses(const struct lb_config *config, const struct lb_yaml_node *root,
			      struct lb_config_notices *notices);
/* The same for wide ranges of ports, in check/ranges.c. */
void lb_config_check_ranges(const struct lb_config *config, const struct lb_yaml_node *root,
			    struct lb_config_notices *notices);
/* Checks that the rules with `listen_via` can have it, in check/via.c. */
void lb_config_check_via(const struct lb_rule_config *rule, size_t index,
			 const struct lb_yaml_node *node, struct lb_config_notices *notices);
/* Checks the backends on unix sockets. Implemented in check/unix.c; called by lb_config_check(). */
void lb_config_check_unix(const struct lb_config *config, const struct lb_rule_config *rule,
			  size_t index, const struct lb_yaml_node *node,
			  struct lb_config_notices *notices);
/* Checks `health_ports`. Implemented in check/health_ports.c; called by lb_config_check(). */
void lb_config_check_health_ports(const struct lb_config *config, const struct lb_yaml_node *root,
				  struct lb_config_notices *notices);
/* Whether <name> has only the letters that the name of a node may have. */
bool lb_config_is_node_name(const char *name);
/* Checks `cluster.members`, whose tree is <list>. Implemented in check/members.c. */
void lb_config_check_members(const struct lb_config *config, const struct lb_yaml_node *list,
			     struct lb_config_notices *notices);
/* Checks the block `cluster`. Implemented in check/cluster.c; called by lb_config_check(). */
void lb_config_check_cluster(const struct lb_config *config, const struct lb_yaml_node *root,
			     struct lb_config_notices *notices);
/* Compares the `source` of a rule's backends with that block, in the same file. */
void lb_config_check_cluster_sources(const struct lb_config *config,
				     const struct lb_rule_config *rule, size_t index,
				     const struct lb_yaml_node *node,
				     struct lb_config_notices *notices);

#endif
