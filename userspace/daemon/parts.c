/* SPDX-License-Identifier: MIT */
/* Lists the parts of the daemon, and decides their order. */
#include "base/cleanup.h"
#include "daemon/start.h"
#include "service/parts/part.h"

extern const struct lb_part lb_part_exporter, lb_part_health_ports, lb_part_counters,
	lb_part_backends, lb_part_causes, lb_part_removed_rules, lb_part_rates,
	lb_part_sticky_clients, lb_part_fd_store;

/* Parts also follow the host in this order. A floating source is known before graft tells nat. */
static const struct lb_part *const opening[] = {
	&lb_part_exporter,
	&lb_part_cluster,
	&lb_part_floating,
	&lb_part_sockmap,
	&lb_part_graft,
	&lb_part_bans,
	&lb_part_nat,
	&lb_part_steering,
	&lb_part_xdp_hook,
	&lb_part_admission,
	&lb_part_same_host,
	&lb_part_udp,
	&lb_part_xdp,
	&lb_part_ranges,
	&lb_part_via,
	&lb_part_setup,
	&lb_part_passing,
	&lb_part_copies,
	&lb_part_replica_handlers,
	&lb_part_succession,
	&lb_part_withdrawal,
	&lb_part_health_ports,
	&lb_part_sticky_tables,
	&lb_part_changes,
	&lb_part_counters,
	&lb_part_backends,
	&lb_part_causes,
	&lb_part_removed_rules,
	&lb_part_rates,
	&lb_part_sticky_clients,
	&lb_part_saved_health,
	&lb_part_removed_backends,
	&lb_part_fd_store,
};
/*
 * In service, a part may depend on those before it. So parts let go from last to first. The
 * exporter pauses before any counter is saved, and the cluster finishes after its users.
 */
static const struct lb_part *const serving[] = {
	&lb_part_health_ports,
	&lb_part_exporter,
	&lb_part_sticky_tables,
	&lb_part_counters,
	&lb_part_sockmap,
	&lb_part_same_host,
	&lb_part_steering,
	&lb_part_graft,
	&lb_part_nat,
	&lb_part_udp,
	&lb_part_xdp_hook,
	&lb_part_admission,
	&lb_part_xdp,
	&lb_part_ranges,
	&lb_part_via,
	&lb_part_bans,
	&lb_part_floating,
	&lb_part_setup,
	&lb_part_passing,
	&lb_part_copies,
	&lb_part_replica_handlers,
	&lb_part_succession,
	&lb_part_cluster,
	&lb_part_withdrawal,
	&lb_part_saved_health,
	&lb_part_removed_backends,
	&lb_part_changes,
	&lb_part_backends,
	&lb_part_causes,
	&lb_part_removed_rules,
	&lb_part_rates,
	&lb_part_sticky_clients,
	&lb_part_fd_store,
};
_Static_assert(sizeof(serving) == sizeof(opening), "each part is in both arrays");

const struct lb_parts lb_daemon_parts = {opening, serving, LB_ARRAY_SIZE(opening)};
