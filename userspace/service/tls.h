/* SPDX-License-Identifier: MIT */
/*
 * The TLS contexts of rules: built at the start, and built again by a reload that says something
 * else or finds other files. Main thread.
 */
#ifndef LB_SERVICE_TLS_H
#define LB_SERVICE_TLS_H

#include "config/config.h"
#include "tcp/session/env.h"

/* Builds the TLS contexts that <rule> needs for <config>. 0, or -errno after a message. */
int lb_tls_build(struct lb_rule *rule, const struct lb_rule_config *config);
/*
 * Frees the TLS contexts of <rule>, which must have no flow any more. Harmless when there are none.
 */
void lb_tls_release(struct lb_rule *rule);

/*
 * Tests whether the kernel can encrypt (kTLS), when a rule of <config> is the first that may use
 * it. Writes the result to the log. Workers may run.
 */
void lb_tls_open_ktls(struct lb_flow_limits *limits, const struct lb_config *config);

/* What a reload does to the TLS contexts of a rule that stays in service. */
struct lb_tls_change {
	/* The new contexts; after the commit the old ones. */
	struct lb_tls *tls;
	struct lb_backend_tls *backend_tls;
	struct lb_check_contexts *check_tls;
	bool clients,
		backends; /* whether <tls> and <backend_tls> change; <check_tls> always does */
};
/*
 * Builds the new contexts, and does all else that may fail. Returns 0, or -errno after a message.
 * Call lb_tls_change_fini() in either case.
 */
int lb_tls_prepare(struct lb_tls_change *c, const struct lb_rule *rule,
		   const struct lb_rule_config *config);
/*
 * Brings the change into force for flows and checks that begin from now on. The old parts are in
 * <c> then: workers may read them until each has ended its event-loop iteration, checks until they
 * are renewed.
 */
void lb_tls_commit(struct lb_tls_change *c, struct lb_rule *rule);
void lb_tls_change_fini(struct lb_tls_change *c);

#endif
