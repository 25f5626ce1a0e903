/* SPDX-License-Identifier: MIT */
/*
 * The TLS contexts of a rule's health checks: one for each different block of settings that its
 * backends use. The set never changes, so any thread may read it. Each reload makes a new one.
 * Only the main thread makes and frees sets.
 */
#ifndef LB_TLS_FOR_CHECKS_H
#define LB_TLS_FOR_CHECKS_H

#include "base/list.h"
#include "tls/backend.h"

struct lb_check_contexts {
	struct lb_list node; /* among all sets */
	size_t count;
	struct lb_check_context {
		const struct lb_backend_tls_config *settings; /* borrowed from the rule */
		struct lb_backend_tls *tls;                   /* with a reference */
		/* The path of <settings> in the rule; NULL: they are those of `backend_tls`. */
		char *key;
	} all[];
};

/*
 * Makes the contexts for <rule>, which must outlive *ret. Those of <old> (may be NULL), or else of
 * any other set, are shared if their settings and files are the same. *ret is NULL if no check uses
 * TLS. Reads files. Returns 0, -ENOMEM, -EINVAL with *problem filled in, or -EAGAIN if the files
 * are no longer those that <rule> was checked with.
 */
int lb_check_contexts_new(struct lb_check_contexts **ret, const struct lb_rule_config *rule,
			  const struct lb_check_contexts *old, struct lb_tls_problem *problem);
/* Returns the context for <settings>, without a reference; NULL: none. <set> may be NULL. */
struct lb_backend_tls *lb_check_contexts_find(const struct lb_check_contexts *set,
					      const struct lb_backend_tls_config *settings);
/* Does nothing for NULL inside. */
void lb_check_contexts_free(struct lb_check_contexts **set);

#endif
