/* SPDX-License-Identifier: MIT */
/*
 * Finds the backends that a command names. A host name means all its addresses, including those
 * that are resolved later. For the thread that watches the backends, if nothing else is said.
 */
#ifndef LB_ADMIN_TARGET_H
#define LB_ADMIN_TARGET_H

#include "backend/failover/override.h"

struct lb_target_search {
	struct lb_backends *backends;
	const char *rule; /* NULL: all rules */
	const char *name; /* a backend's name or address, or a server without a port */
	bool removed_too; /* a backend that has left its rule counts while it has flows */
	/* Called for each match. A host name without an address has no <one>. */
	void (*found)(void *arg, const struct lb_target *t);
	void *arg;
};

/* Returns 0; or -ENOENT, -EINVAL or -ENOMEM with a static sentence in *why. */
int lb_targets_find(const struct lb_target_search *search, const char **why);
/*
 * Calls search->found() for each backend with that name that has left the rule, even if the rule
 * has another of this name. Returns 0, -ENOENT or -ENOMEM.
 */
int lb_targets_find_removed(const struct lb_target_search *search);

/* Returns "rule", "backend" and perhaps "name" of <t>, for a reply. NULL: out of memory. */
json_t *lb_target_to_json(const struct lb_target *t);
/* What the log calls <t>. */
const char *lb_target_describe(const struct lb_target *t, char buf[LB_BACKEND_NAME_MAX]);
/* Returns the number of open flows of <t>. */
uint64_t lb_target_flows(const struct lb_target *t);
/* Warns in the log, and once in the "warnings" of <head>, if <rule> can take no client any more. */
void lb_target_warn_if_last(const struct lb_rule *rule, json_t *head);

/* Whether a command with <name> means <b>. Any thread that holds <b>. */
bool lb_backend_is_called(const struct lb_backend *b, const char *name);

#endif
