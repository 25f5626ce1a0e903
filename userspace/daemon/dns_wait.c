/* SPDX-License-Identifier: MIT */
/* See dns_wait.h. */
#include "daemon/dns_wait.h"

#include "backend/failover/backends.h"
#include "base/log.h"

int lb_dns_wait(struct lb_backends *backends, bool (*other_serves)(void *arg), void *arg)
{
	const struct lb_rule *rule, *logged = NULL;
	int err = 0;

	while (!err && (rule = lb_backends_find_unanswered(backends)) && other_serves(arg)) {
		if (rule != logged)
			lb_warn("rule %s: DNS has not told its backends: this daemon waits for an "
				"answer while the other one serves",
				rule->config->name);
		logged = rule;
		err = lb_backends_look_up(backends);
	}
	return err;
}
