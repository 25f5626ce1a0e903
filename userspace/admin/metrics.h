/* SPDX-License-Identifier: MIT */
/* Writes the metrics in Prometheus' text format. metrics.def lists them. */
#ifndef LB_ADMIN_METRICS_H
#define LB_ADMIN_METRICS_H

#include <stddef.h>
#include <stdio.h>

/*
 * With `admin.metrics_detail: auto`, the page has every series as long as all rules and SNI routes
 * on it have at most this many backends together.
 */
#define LB_METRICS_BACKENDS_ALL 1000u
/* With more backends, but at most this many rules and routes, it has the histograms of rules. */
#define LB_METRICS_RULES_HISTOGRAMS 1000u

/*
 * Names of the rules whose metrics are wanted. The name of a rule stands for its `sni` routes, too,
 * and "" for the metrics that belong to no rule. Without a name, all metrics are wanted.
 */
struct lb_metrics_selection {
	const char *const *rules;
	size_t count;
};

/*
 * <selection> may be NULL: all metrics. <service> is a struct lb_service. Returns 0; -ENOENT when
 * there is none of the rules; -ENOMEM. Any thread, but only one at a time.
 */
int lb_metrics_render(FILE *out, const struct lb_metrics_selection *selection, void *service);

#endif
