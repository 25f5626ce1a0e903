/* SPDX-License-Identifier: MIT */
/* Translates the `server` blocks of nginx that answer by themselves with `return`. */
#ifndef LB_TOOLS_LB_IMPORT_NGINX_HEALTH_PORT_H
#define LB_TOOLS_LB_IMPORT_NGINX_HEALTH_PORT_H

#include "tools/lb-import/statement.h"

/* Translates the servers of the block <http>. One that does anything else is a difference. */
void lb_nginx_health_ports(const struct lb_stmt *http);
/* Translates <server> of `stream` if it only returns a fixed text. False: it does not. */
bool lb_nginx_greeting(const struct lb_stmt *server);

#endif
