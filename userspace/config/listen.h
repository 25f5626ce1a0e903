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
 * Most addresses of a rule, and of all rules together. Each port of a range counts, because each
 * worker has a socket for it. A daemon that is taken over from accepts no more than 8192.
 */
#define LB_LISTEN_RULE_MAX 1024u
#define LB_LISTEN_ALL_MAX  8192u

#define LB_LISTEN_STR_MAX (LB_ADDR_STR_MAX + sizeof("-65535"))
/* Writes the address as in lb.yaml, such as "10.0.0.1:8000-8010". Returns <buf>. */
const char *lb_config_listen_format(const struct lb_listen_config *l, char buf[LB_LISTEN_STR_MAX]);

/*
 * Sets the members <listen>, <addresses> and <listen_text> of all rules from <listen_on>. Errors go
 * to <notices>. Returns 0 or -ENOMEM.
 */
int lb_config_listen_build(struct lb_config *config, const struct lb_yaml_node *root,
			   struct lb_config_notices *notices);
void lb_config_listen_free(struct lb_config *config);

#endif
