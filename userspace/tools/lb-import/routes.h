/* SPDX-License-Identifier: MIT */
/* Writes a choice among backends as the `routes` of a rule. */
#ifndef LB_IMPORT_ROUTES_H
#define LB_IMPORT_ROUTES_H

#include "tools/lb-import/choice.h"

#define LB_ROUTES_CONDITIONS "names|alpn|clients|first_bytes*|sends|match"

/* What an original does with the values of its choice. The value NULL refuses the client. */
struct lb_routes_writer {
	const char *(*name)(const void *value);
	/* Writes the backends and their settings into <pool>, which is the rule or a route. */
	void (*fill)(void *context, struct lb_node *pool, const struct lb_choice *c);
	void *context;
	bool ends_tls;     /* the rule does, for all its routes */
	bool needs_routes; /* because the rule has other settings than its one target */
};

/* A choice with one case becomes the rule's own backends. */
void lb_routes_write(struct lb_node *rule, const struct lb_choice *choice,
		     const struct lb_routes_writer *writer);
/* Whether <rule> or one of its routes has <key>. */
bool lb_routes_have(const struct lb_node *rule, const char *key);

#endif
