/* SPDX-License-Identifier: MIT */
/* Writes `health_ports`, for addresses at which the original answers by itself. */
#ifndef LB_IMPORT_HEALTH_PORT_H
#define LB_IMPORT_HEALTH_PORT_H

#include "tools/lb-import/output.h"

struct lb_health_answer {
	uint64_t status;
	const char *body, *type; /* NULL or "": none, and text/plain */
};

/* The answer in place of a page for operators, such as statistics. It tells no figures. */
#define LB_HEALTH_PAGE_BODY "layer4-lb has its dashboard and metrics at admin.metrics.\n"

/* Returns an entry that is in no list yet, and waits for its `listen` and its answers. */
struct lb_node *lb_health_port_new(const struct lb_stmt *from);
/* Adds an entry to `paths`, and returns it. */
struct lb_node *lb_health_port_path(struct lb_node *port, const struct lb_stmt *from,
				    const char *pattern, const struct lb_health_answer *answer);
/* Adds <port> to the output, unless it has no address. */
void lb_health_port_add(struct lb_node *port);
/* Turns on the dashboard, which replaces the page for operators in <s>. */
void lb_health_port_replace_page(const struct lb_stmt *s);
/* The backends of <route> become those of its <rule>, which `needs` must then name instead. */
void lb_health_port_forget_route(const struct lb_node *rule, const struct lb_node *route);
/* Sorts patterns of `path` so that the most specific one matches first, and removes repetitions. */
void lb_health_port_sort(struct lb_job *job, struct lb_array *patterns);

#endif
