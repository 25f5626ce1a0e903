/* SPDX-License-Identifier: MIT */
/*
 * Routes by the TLS server name. The originals take the first pattern that matches, and the daemon
 * the most exact one. This file makes both give the same result, or names the difference.
 */
#ifndef LB_IMPORT_SNI_ROUTES_H
#define LB_IMPORT_SNI_ROUTES_H

#include "tools/lb-import/output.h"

struct lb_sni_route {
	const struct lb_stmt *from;
	const char *target;    /* the name of a backend, an upstream or an address */
	struct lb_array names; /* as in lb.yaml */
	struct lb_array alpn;
};

/* Sends <name> to <target>, unless an earlier name covers it. <routes> has struct lb_sni_route. */
void lb_sni_routes_add(struct lb_array *routes, const struct lb_stmt *s, const char *target,
		       const char *name, struct lb_array alpn);
/* Adds the names that <regex> matches to <names>. False: our wildcards cannot say it. */
bool lb_sni_routes_of_regex(const struct lb_stmt *s, const char *regex, struct lb_array *names);
/* Splits routes with too many names, and leaves out the routes that a rule has no space for. */
void lb_sni_routes_fit(struct lb_array *routes);
/* Adds <route> to <rule>, and returns the mapping for its backends and settings. */
struct lb_node *lb_sni_routes_write(struct lb_node *rule, const struct lb_sni_route *route,
				    const char *name);
/* For a <name> whose letter case matters to the original. Routes ignore it. */
void lb_sni_routes_check_case(const struct lb_stmt *s, const char *name);

#endif
