/* SPDX-License-Identifier: MIT */
/* Turns the SNI routes of rules into rules of their own: see lb_config.sni_routes. */
#ifndef LB_CONFIG_SNI_ROUTES_H
#define LB_CONFIG_SNI_ROUTES_H

#include "config/config.h"
#include "config/schema/schema.h"

/*
 * Gives each route of <rule> that has settings its values in effect: its own keys merged over the
 * rule's. <node> is rule number <index> in the tree. *<bytes> counts what all routes have copied.
 */
void lb_config_sni_routes_inherit(struct lb_rule_config *rule, size_t index,
				  const struct lb_yaml_node *node, size_t *bytes,
				  struct lb_config_notices *notices);
/*
 * Writes the route <sni> of <rule> as a rule, which still has the name and the `listen` of <rule>.
 * All its pointers are borrowed.
 */
void lb_config_sni_route_as_rule(struct lb_rule_config *ret, const struct lb_rule_config *rule,
				 const struct lb_sni_config *sni);
/* The reverse: stores the settings of <part> in <sni>, which then owns their pointers. */
void lb_config_sni_route_keep(struct lb_sni_config *sni, const struct lb_rule_config *part);

/* Whether <route> of <rule> terminates TLS. */
bool lb_config_route_terminates(const struct lb_rule_config *rule,
				const struct lb_sni_config *route);
/* Whether a route of <rule> has a `tls` or a `backend_tls` of its own that is enabled. */
bool lb_config_routes_add_tls(const struct lb_rule_config *rule);

/* Fills config->routes. The rest of <config> must be complete. 0 or -ENOMEM. */
int lb_config_sni_routes_build(struct lb_config *config);
/* Frees config->routes. Harmless when lb_config_sni_routes_build() has not run. */
void lb_config_sni_routes_free(struct lb_config *config);

#endif
