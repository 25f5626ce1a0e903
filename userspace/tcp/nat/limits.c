/* SPDX-License-Identifier: MIT */
/* See limits.h. */
#include "tcp/nat/limits.h"

#include <lb/nat_rule.h>

#include "base/log.h"
#include "tcp/nat/nat.h"

_Static_assert(LB_NAT_LISTENERS_MAX == 65536, "the texts name the number");
_Static_assert(LB_NAT_ROUTES_MAX == 65536, "the texts name the number");
_Static_assert(LB_NAT_RULES_MAX == 4096, "the texts name the number");
_Static_assert(LB_NAT_BACKENDS_MAX == 65535, "the texts name the number");
_Static_assert(LB_NAT_LOAD_MAX == 1024, "the texts name the number");

static const char *const nat_limit_texts[LB_NAT_LIMIT_MAX_] = {
	[LB_NAT_LIMIT_PORTS] = "local ports that could not be reserved are not used",
	[LB_NAT_LIMIT_LISTENERS] = "the rules listen on more than 65536 addresses and ports; "
				   "clients of the others go through the daemon",
	[LB_NAT_LIMIT_ROUTES] = "this host has more than 65536 routes; the kernel is asked for "
				"the route of each client",
	[LB_NAT_LIMIT_RULES] = "there were more than 4096 rules and routes, removed ones with "
			       "flows included; clients of the latest go through the daemon",
	[LB_NAT_LIMIT_BACKENDS] =
		"the rules have more than 65535 backends, or their selection tables are full; "
		"clients of some rules go through the daemon",
	[LB_NAT_LIMIT_TABLES] =
		"a table of backends could not be created, for lack of memory, file descriptors or "
		"rights; clients of some rules go through the daemon",
	[LB_NAT_LIMIT_LEAST] = "a rule with least_connections or max_connections has more than "
			       "1024 backends; its clients go through the daemon",
};

void lb_nat_limit_note(struct lb_nat_env *env, enum lb_nat_limit limit, bool reached)
{
	if (!__atomic_exchange_n(&env->limits[limit], reached, __ATOMIC_RELAXED) && reached)
		lb_warn("nat: %s", nat_limit_texts[limit]);
}

const char *lb_nat_limit_text(const struct lb_nat_env *env, enum lb_nat_limit limit)
{
	return __atomic_load_n(&env->limits[limit], __ATOMIC_RELAXED) ? nat_limit_texts[limit]
								      : NULL;
}
