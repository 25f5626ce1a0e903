/* SPDX-License-Identifier: MIT */
/*
 * The two services of the demo backend, HTTP and echo. Each listens on an address of its own. All
 * services use the single event loop of the process, which may have several of each kind.
 */
#ifndef LB_TOOLS_DEMO_H
#define LB_TOOLS_DEMO_H

#include "tools/common/tool.h"

struct lb_demo_http;

/*
 * Starts the HTTP service. Returns 0 with *ret set, or -errno with *ret untouched. <name> and
 * <loop> must outlive the service. Call lb_demo_http_free() from the loop's thread after the loop
 * has stopped: it closes open connections, and accepts NULL.
 */
int lb_demo_http_new(struct lb_demo_http **ret, struct lb_loop *loop, const struct lb_addr *addr,
		     const char *name);
void lb_demo_http_free(struct lb_demo_http *http);

/* Starts <s> as an echo service: see lb_tool_server_start(). */
int lb_demo_echo_start(struct lb_tool_server *s, struct lb_loop *loop, const struct lb_addr *addr);

#endif
