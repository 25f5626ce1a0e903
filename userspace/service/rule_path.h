/* SPDX-License-Identifier: MIT */
/*
 * Which forwarding path new connections of a rule take, and the one reason why not a faster one.
 * The log, `lbctl status`, the overview and the metrics all ask here.
 */
#ifndef LB_SERVICE_RULE_PATH_H
#define LB_SERVICE_RULE_PATH_H

#include "service/service.h"

struct lb_rule_path {
	/*
	 * The fastest path that they can reach. Unless it is `nat`, they begin in relay, and short
	 * ones end there.
	 */
	enum lb_carrier_id carrier;
	enum lb_why why; /* LB_WHY_NONE: <carrier> is `nat`, or `graft` for UDP */
};

/* <rule> is not an SNI route. The service is held, or the caller is the main thread. */
struct lb_rule_path lb_rule_path(const struct lb_service *s, const struct lb_rule *rule);

/* The same for connections whose backend has another address family than their client. */
struct lb_rule_path lb_rule_path_across_families(const struct lb_service *s,
						 const struct lb_rule *rule);

/* Why `acceleration: nat` is not in service. For UDP, `graft` serves it. Any thread. */
enum lb_why lb_path_why_no_nat(const struct lb_service *s);

/* Whether the rule's own settings allow no faster path, so that there is nothing to mend. */
bool lb_rule_path_is_chosen(struct lb_rule_path path);

#endif
