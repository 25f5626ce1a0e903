/* SPDX-License-Identifier: MIT */
/*
 * lbctl repeats commands at old daemons with the names that the rules have by now. An old daemon
 * finds its own name for a rule here, from the outlines in the file of acl_file.h. Admin thread.
 */
#ifndef LB_SERVICE_LATER_NAMES_H
#define LB_SERVICE_LATER_NAMES_H

#include <sys/stat.h>

#include "service/renames.h"

struct lb_service;

/* What was read last. Start from zeros. */
struct lb_later_names {
	struct stat file;
	json_t *outlines;
	struct lb_renames renames; /* from the later names to those of this daemon */
};

/*
 * Returns this daemon's name for the rule or route that is now called <name>. That may be <name>
 * itself, or else lives until the next call. NULL: here, <name> would mean another rule.
 */
const char *lb_later_names_find(struct lb_later_names *n, struct lb_service *s, const char *name);
void lb_later_names_fini(struct lb_later_names *n);

#endif
