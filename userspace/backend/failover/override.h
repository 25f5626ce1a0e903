/* SPDX-License-Identifier: MIT */
/*
 * Overrides: the drains, disables and weights that lbctl sets, where they differ from lb.yaml. An
 * override belongs to an entry of `backends`, and so to all its addresses, or to one address. All
 * functions belong to the thread that watches the backends, if nothing else is said.
 */
#ifndef LB_FAILOVER_OVERRIDE_H
#define LB_FAILOVER_OVERRIDE_H

#include <jansson.h>

#include "backend/failover/backends.h"
#include "backend/failover/drain_plan.h"

/* What an override applies to. */
struct lb_target {
	const struct lb_rule *rule;
	/* The rule's backends, or those that have left it. The caller keeps them alive. */
	struct lb_backend **all;
	uint32_t count;
	struct lb_pool_entry *entry; /* NULL: only <one> is meant */
	struct lb_backend *one;      /* the first backend that is meant; NULL: <entry> has none */
};

static inline bool lb_target_has(const struct lb_target *t, const struct lb_backend *b)
{
	return t->entry ? b->entry == t->entry : b == t->one;
}

/* Whether all backends of <t> have <bit> of enum lb_backend_out, if <on>, or else none has it. */
bool lb_target_is(const struct lb_target *t, uint8_t bit, bool on);

/* Starts a drain, or replaces its terms. Returns 0 or -ENOMEM. */
int lb_override_drain(struct lb_backends *b, const struct lb_target *t,
		      struct lb_drain_terms terms);
/* The same, but a drain that is under way keeps each term that <terms> does not give. */
int lb_override_keep_draining(struct lb_backends *b, const struct lb_target *t,
			      struct lb_drain_terms terms);
/* Notes that a command waits for the drains of <t>, for <wait_ms> from now on. */
void lb_override_await(struct lb_backends *b, const struct lb_target *t, uint64_t wait_ms);
/* These two return whether a backend has changed. */
bool lb_override_undrain(struct lb_backends *b, const struct lb_target *t);
bool lb_override_disable(struct lb_backends *b, const struct lb_target *t, bool on);
/* Sets the weight, as in lb.yaml. Returns the one before. */
uint32_t lb_override_weigh(const struct lb_target *t, uint32_t weight);

#endif
