/* SPDX-License-Identifier: MIT */
/*
 * Where rules listen. lb.yaml has addresses and ranges of ports; the daemon needs each address with
 * its port.
 */
#ifndef LB_CONFIG_LISTEN_H
#define LB_CONFIG_LISTEN_H

#include "config/config.h"
#include "config/yaml.h"

/*
 * Most addresses with sockets, of a rule and of all rules together. Each worker has a socket for
 * each port of a range, unless the rule would exceed its limit. Its ranges are then *wide*: only
 * their first ports have sockets (lb/ranges.h). A daemon that is taken over from accepts 8192.
 */
#define LB_LISTEN_RULE_MAX 1024u
#define LB_LISTEN_ALL_MAX  8192u
#define LB_LISTEN_WIDE_MAX 256u /* wide ranges of all rules */

#define LB_LISTEN_STR_MAX (LB_ADDR_STR_MAX + sizeof("-65535"))
/* Writes the address as in lb.yaml, such as "10.0.0.1:8000-8010". Returns <buf>. */
const char *lb_config_listen_format(const struct lb_listen_config *l, char buf[LB_LISTEN_STR_MAX]);

/* Whether a packet to <addr> is one for the address and ports of <l>. */
bool lb_config_listen_has(const struct lb_listen_config *l, const struct lb_addr *addr);
/* The same for any address of <rule>. */
bool lb_config_serves_address(const struct lb_rule_config *rule, const struct lb_addr *addr);
/* Whether the daemon's metrics, health ports or cluster need the port of <addr> of <rule>. */
bool lb_config_needs_port(const struct lb_config *config, const struct lb_rule_config *rule,
			  const struct lb_addr *addr);
/* Whether <rule> cannot listen at <addr>, because the daemon has a socket of its own at <own>. */
bool lb_config_listen_clashes(const struct lb_rule_config *rule, const struct lb_addr *addr,
			      const struct lb_addr *own);
/* Whether <rule> has wide ranges. */
bool lb_config_listens_wide(const struct lb_rule_config *rule);
/* Whether rule->listen_on[i] is one. */
bool lb_config_listen_is_wide(const struct lb_rule_config *rule, size_t i);
/* Returns the wide range of <rule> that begins at <addr>; NULL: there is none. */
const struct lb_listen_config *lb_config_wide_at(const struct lb_rule_config *rule,
						 const struct lb_addr *addr);

/*
 * Sets the members <listen>, <addresses> and <listen_text> of all rules from <listen_on>. Errors go
 * to <notices>. Returns 0 or -ENOMEM.
 */
int lb_config_listen_build(struct lb_config *config, const struct lb_yaml_node *root,
			   struct lb_config_notices *notices);
void lb_config_listen_free(struct lb_config *config);

/* The place for a message about `listen` of rule number <rule>, even if the load has skipped it. */
const struct lb_yaml_node *lb_config_listen_node(const struct lb_yaml_node *rules, size_t rule);

#endif
