/* SPDX-License-Identifier: MIT */
/* See flow_details.h. Commands name a map by its id: that needs no pin, and names repeat. */
#include "admin/flow_details.h"

#include <stdio.h>

#include <lb/flow.h>

static void details_add(json_t *elements, const char *what, struct lb_map_element e)
{
	char command[48 + 4 * sizeof(e.key)];
	int len = snprintf(command, sizeof(command), "bpftool map lookup id %u key", e.id);

	for (uint32_t i = 0; i < e.key_bytes; i++)
		len += snprintf(command + len, sizeof(command) - (size_t)len, " %u", e.key[i]);
	if (e.id)
		json_array_append_new(elements, json_pack("{s:s,s:s,s:s}", "map", e.map, "what",
							  what, "command", command));
}

static json_t *details_address(const struct lb_addr *a)
{
	char text[LB_ADDR_STR_MAX];

	return a->sa.sa_family ? json_string(lb_addr_format(a, text)) : json_null();
}

json_t *lb_admin_flow_details(const struct lb_flow_ref *f)
{
	struct lb_flow_details d = {};
	json_t *elements = json_array();

	f->store->ops->details(f, &d);
	for (unsigned int i = 0; i < d.maps_count; i++)
		details_add(elements, d.maps[i].what, d.maps[i].element);
	return json_pack("{s:o,s:o,s:o,s:o,s:o}", "peer", details_address(&d.peer[LB_LEG_CLIENT]),
			 "listener", details_address(&d.own[LB_LEG_CLIENT]), "source",
			 details_address(&d.own[LB_LEG_BACKEND]), "server",
			 details_address(&d.peer[LB_LEG_BACKEND]), "bpftool", elements);
}
