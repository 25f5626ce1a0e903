/* SPDX-License-Identifier: MIT */
/* See udp.h. */
#include "admin/udp.h"

#include "udp/report.h"

const char *lb_admin_drop_word(enum lb_udp_drop why)
{
	static const char *const words[] = {
#define LB_UDP_DROP(symbol, word, help) #word,
#include <lb/udp_drops.def>
#undef LB_UDP_DROP
	};

	return words[why];
}

json_t *lb_admin_udp_members(const uint64_t datagrams[2])
{
	return json_pack("{s:s,s:I,s:I}", "protocol", "udp", "datagrams_up",
			 (json_int_t)datagrams[0], "datagrams_down", (json_int_t)datagrams[1]);
}

json_t *lb_admin_mark_udp(json_t *row, const struct lb_rule *rule, const struct lb_counters *c)
{
	if (row && lb_config_is_udp(rule->config))
		(void)json_object_update_new(row, lb_admin_udp_members(c->datagrams));
	return row;
}

json_t *lb_admin_udp_status(const struct lb_udp *udp)
{
	const struct lb_udp_report r = lb_udp_report(udp);
	json_t *dropped = json_object();

	for (enum lb_udp_drop i = 0; i < LB_UDP_DROP_MAX_; i++)
		if (r.dropped[i])
			json_object_set_new(dropped, lb_admin_drop_word(i),
					    json_integer((json_int_t)r.dropped[i]));
	return json_pack("{s:I,s:I,s:I,s:I,s:o}", "flows", (json_int_t)r.flows, "table_flows",
			 (json_int_t)r.entries, "table_flows_max", (json_int_t)r.entries_max,
			 "ports", (json_int_t)r.ports, "dropped", dropped);
}
