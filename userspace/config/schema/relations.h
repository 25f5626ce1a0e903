/* SPDX-License-Identifier: MIT */
/* How the keys of a rule or route bear on those that it inherits. config/inherit.c applies this. */
#ifndef LB_CONFIG_SCHEMA_RELATIONS_H
#define LB_CONFIG_SCHEMA_RELATIONS_H

enum lb_schema_displacing {
	LB_SCHEMA_DISPLACES = 0,
	LB_SCHEMA_DISPLACES_IN_ROUTES, /* a rule still inherits the key from `defaults` */
	LB_SCHEMA_EXCLUDES,            /* each of the two keys displaces the other */
};

/* A mapping <block> that has the key <own> does not inherit the key <inherited>. */
extern const struct lb_schema_displacement {
	const char *block, *own;
	enum lb_schema_displacing how;
	const char *inherited;
	const char *word;    /* only this value is displaced; NULL: any */
} lb_schema_displacements[]; /* ends with NULL */

/* Values of keys for both protocols, which only TCP rules inherit. */
extern const struct lb_schema_tcp_value {
	const char *key;
	const char *word; /* NULL: any */
} lb_schema_tcp_values[]; /* ends with NULL */

#define LB_SCHEMA_PATH_MAX 4 /* keys of a path, with the NULL at its end */

/*
 * A key that is inherited although it defeats an own one, which gets a warning. Paths begin at the
 * rule or route.
 */
extern const struct lb_schema_defeat {
	const char *own[LB_SCHEMA_PATH_MAX], *inherited[LB_SCHEMA_PATH_MAX];
	const char *word; /* only this value has the effect; NULL: any */
	const char *effect;
} lb_schema_defeats[]; /* ends with NULL */

#endif
