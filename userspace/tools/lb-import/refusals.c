/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/refusals.h"

#include "tools/lb-import/output.h"
#include "tools/lb-import/remarks.h"

#define SILENT                                                                                    \
	"tcp-request connection silent-drop|tcp-request session silent-drop|tcp-request content " \
	"silent-drop"
#define AT_ONCE \
	"tcp-request connection reject|tcp-request session reject|tcp-request content reject"

/* The originals end the connection of a denied client at once, unless they are told otherwise. */
static void refusals_of_lists(struct lb_node *rule)
{
	const struct lb_stmt *silent = lb_stmt_setting(rule->from, SILENT);
	bool has_lists = false;

	lb_node_each (key, rule)
		has_lists |= lb_word_among(key->key, "allow_list*|deny_list*");
	if (!has_lists || lb_node_get(rule, "protocol"))
		return;
	if (silent && lb_stmt_setting(rule->from, AT_ONCE))
		lb_remark_differs(silent, "these clients now get a reset, like those of `reject`");
	else if (silent)
		return;
	lb_node_word(rule, "acl_reset", "true");
}

/* The originals count the connections of each IPv6 address. */
static void refusals_of_limit(const struct lb_node *rule)
{
	const struct lb_node *limit = lb_node_get(rule, "client_connection_limit");
	const struct lb_node *addresses = lb_node_get(rule, "listen");
	bool ipv6 = lb_node_get(rule, "accept_proxy_protocol");

	lb_node_each (address, addresses)
		ipv6 |= address->text[0] == '[';
	if (limit && ipv6)
		lb_remark_outage(limit->from,
				 "the hosts of an IPv6 /64 network now share this limit");
}

void lb_refusals_settle(struct lb_job *job)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");

	lb_node_each (rule, rules) {
		job->rule = rule;
		refusals_of_lists(rule);
		refusals_of_limit(rule);
	}
}
