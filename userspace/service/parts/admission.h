/* SPDX-License-Identifier: MIT */
/*
 * Access lists and rate limits at run time. This builds them for each rule, keeps the kernel's
 * tables in step with the rules and with this host's addresses, and renews the deadline after which
 * the kernel's programs let all packets pass.
 */
#ifndef LB_SERVICE_PARTS_ADMISSION_H
#define LB_SERVICE_PARTS_ADMISSION_H

#include "kernel/admission/admit.h"
#include "tcp/session/env.h"

struct lb_addresses;
struct lb_admission_service;
struct lb_limits;

/* Builds the lists and rates of <rule> for <config>, before a worker sees the rule. 0 or -errno. */
int lb_admission_build(struct lb_rule *rule, const struct lb_rule_config *config);
/*
 * Shares the limits of <rule> with other nodes if <config> says so, before the rule serves. 0, or
 * -EINVAL, logged: this node is in no cluster.
 */
int lb_admission_share(struct lb_rule *rule, const struct lb_rule_config *config,
		       struct lb_limits *limits);
/*
 * Shares the connection limits of <rule>, which serves, with the other nodes if <config> says so.
 * If <limits> is NULL, the sharing ends, and <config> does not matter.
 */
void lb_admission_share_connections(struct lb_rule *rule, const struct lb_rule_config *config,
				    struct lb_limits *limits);
/* Frees the lists and rates of <rule>, which no thread may use any more. NULL inside is fine. */
void lb_admission_unbuild(struct lb_rule *rule);

/* What a reload does to the access lists and rate limits of a rule that stays in service. */
struct lb_admission_change {
	struct lb_acl *acl;               /* the new access lists; after the commit the old ones */
	struct lb_rate_limit *rate_limit; /* the new rate limit; after the commit the old one */
	/* set by the caller: the limits that nodes share; NULL: there is no cluster */
	struct lb_limits *limits;
	bool keeps_acl;   /* the lists are the same as before, so <acl> is NULL */
	bool acl_changed; /* after the commit: the lists deny other clients than before */
};
/*
 * Builds the new lists and rates, and does all else that may fail. Returns 0 or -errno. Call
 * lb_admission_change_fini() in either case.
 */
int lb_admission_prepare(struct lb_admission_change *c, const struct lb_rule *rule,
			 const struct lb_rule_config *config);
/*
 * Brings the change into force for new connections, here and in the kernel; <a> may be NULL. The
 * old parts are in <c> then: workers may read them until each has ended its event-loop iteration.
 */
void lb_admission_commit(struct lb_admission_service *a, struct lb_rule *rule,
			 const struct lb_rule_config *config, struct lb_admission_change *c);
void lb_admission_change_fini(struct lb_admission_change *c);
/* Tells the kernel of a rule that a reload has added and built. <a> may be NULL. */
void lb_admission_add(struct lb_admission_service *a, struct lb_rule *rule,
		      const struct lb_rule_config *config);

/*
 * Call this before a reload moves TCP rules from the addresses <was> to <is>. The new limits of a
 * rule on all addresses then spare those that it loses. Main thread. NULL is fine.
 */
void lb_admission_expect(struct lb_admission_service *a, const struct lb_addresses *was,
			 const struct lb_addresses *is);

#endif
