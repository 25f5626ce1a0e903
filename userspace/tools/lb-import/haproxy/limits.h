/* SPDX-License-Identifier: MIT */
/* HAProxy's limits of connections and of time. */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_LIMITS_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_LIMITS_H

#include "tools/lb-import/haproxy/haproxy.h"

/* haproxy/limits.c: gives all rules the `maxconn` of `global`, their frontends and their binds. */
void lb_haproxy_rule_limits(const struct lb_stmt *root);
/* Writes the limits of <servers> and their queue into <pool>, which has its method already. */
void lb_haproxy_server_limits(struct lb_node *pool, const struct lb_haproxy_use *use,
			      const struct lb_array *servers);

/* haproxy/timeouts.c */
void lb_haproxy_timeouts(struct lb_node *pool, const struct lb_haproxy_use *use,
			 const struct lb_array *servers);

#endif
