/* SPDX-License-Identifier: MIT */
/* See graft_ports.h. Decides what becomes of a range that cannot be reserved. */
#include "service/graft_ports.h"

#include <string.h>

#include "backend/source/ports.h"
#include "base/log.h"
#include "kernel/port_range.h"

/* Size of a list of ports in the log. */
#define LIST_BYTES 128

static void graft_ports_log_given(const struct lb_port_range *range,
				  const struct lb_graft_config *config)
{
	uint32_t all = (uint32_t)config->port_max - config->port_min + 1;
	uint32_t given = lb_port_set_count(&range->given);
	char list[LIST_BYTES];
	bool more = lb_port_set_print(&range->given, 0, list, sizeof(list)) < LB_PORTS_MAX;

	lb_warn("graft: %s: the kernel gives %u of the %u ports from graft.port_min to port_max to "
		"other connections (net.ipv4.ip_local_port_range), and they cannot be reserved: "
		"%s; add %s%s to net.ipv4.ip_local_reserved_ports and restart",
		given == all ? "no flow is grafted" : "fewer flows can be grafted", given, all,
		strerror(-range->err), list, more ? ",.." : "");
}

void lb_graft_ports_reserve(struct lb_port_pool *port_pool, const char *instance,
			    const struct lb_graft_config *config)
{
	struct lb_port_range range;

	lb_port_range_reserve(&range, instance, config->port_min, config->port_max);
	if (*range.rival)
		lb_warn("graft: instance %s has ports from %u to %u too: give each its own "
			"graft.port_min and port_max, or flows to a backend of both may hang",
			range.rival, config->port_min, config->port_max);
	if (!lb_port_set_count(&range.given))
		return;
	lb_port_pool_bar(port_pool, &range.given);
	graft_ports_log_given(&range, config);
}

void lb_graft_ports_share(struct lb_port_pool *port_pool)
{
	struct lb_port_set given;

	if (!lb_port_range_read(&given))
		lb_port_pool_share(port_pool, &given);
}
