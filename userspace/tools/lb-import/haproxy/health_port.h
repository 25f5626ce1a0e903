/* SPDX-License-Identifier: MIT */
/* Translates the frontends of HAProxy that have no servers, but answer by themselves. */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_HEALTH_PORT_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_HEALTH_PORT_H

#include "tools/lb-import/statement.h"

/* Whether the section <s> is such a frontend, and is not disabled. */
bool lb_haproxy_is_health_port(const struct lb_stmt *s);
/* Translates it and accounts for its lines. Call it when all rules are in the output. */
void lb_haproxy_health_port(const struct lb_stmt *frontend);

#endif
