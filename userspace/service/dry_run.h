/* SPDX-License-Identifier: MIT */
/*
 * What would happen to a new connection of a client, for `lbctl explain`. Each answer comes from
 * the module that decides for real clients. Nothing here takes a token, a slot or a turn.
 *
 * The service is held, also while the caller reads the results.
 */
#ifndef LB_SERVICE_DRY_RUN_H
#define LB_SERVICE_DRY_RUN_H

#include "backend/balance/select.h"
#include "rule/limits/rate_limit.h"
#include "rule/limits/usage.h"
#include "service/service.h"

/* From best to worst. */
enum lb_verdict { LB_VERDICT_ADMITTED, LB_VERDICT_WAITS, LB_VERDICT_REFUSED };

struct lb_outcome {
	enum lb_verdict verdict;
	/* Unless it is admitted: the limit that it waits for, or what the access log would say. */
	enum lb_reason reason;
};

/* Returns the outcome of a client that meets <first>, and then <second>. */
static inline struct lb_outcome lb_outcome_then(struct lb_outcome first, struct lb_outcome second)
{
	return second.verdict > first.verdict ? second : first;
}

/* The entry of an access list that has the client. */
struct lb_list_match {
	const struct lb_prefix *entry; /* NULL: there is none */
	const char *file;              /* NULL: <entry> is in the configuration itself */
};

/* What the bans, lists and limits of a rule say. Members for keys that it lacks are zeros. */
struct lb_admission_dry_run {
	struct lb_outcome outcome;          /* of all members but the first two */
	bool listens;                       /* the rule has an address of the client's family */
	const struct lb_prefix *trusted_by; /* the entry of `accept_proxy_protocol`; NULL: none */
	struct lb_list_match allowed_by, denied_by;
	struct lb_limit_usage of_client, of_rule;
	enum lb_rate_limit_verdict rate;
	uint64_t token_in_ms; /* without a token: the time until the next one */
};
/* <rule> is no SNI route. */
void lb_dry_run_admission(const struct lb_rule *rule, const struct lb_addr *client,
			  struct lb_admission_dry_run *ret);

/* Where a client goes once it is admitted. */
struct lb_backend_dry_run {
	struct lb_outcome outcome;
	struct lb_select_dry_run selected;
	bool ejected; /* the backends are ejected ones, because no other one can take it */
};
/* <rule> may be an SNI route. Call lb_backend_dry_run_fini() afterwards. */
void lb_dry_run_backends(const struct lb_rule *rule, const struct lb_addr *client,
			 struct lb_backend_dry_run *ret);
void lb_backend_dry_run_fini(struct lb_backend_dry_run *p);

#endif
