/* SPDX-License-Identifier: MIT */
/* Lists the parts of the daemon, and decides their order. */
#include "base/cleanup.h"
#include "daemon/start.h"
#include "service/parts/part.h"

/* Parts also follow the host in this order. A floating source is known before graft tells nat. */
static const struct lb_part *const opening[] = {
	&lb_part_floating,  &lb_part_sockmap,  &lb_part_graft,    &lb_part_bans,
	&lb_part_nat,       &lb_part_steering, &lb_part_xdp_hook, &lb_part_admission,
	&lb_part_same_host, &lb_part_udp,      &lb_part_xdp,      &lb_part_ranges,
	&lb_part_setup,     &lb_part_passing,  &lb_part_copies,   &lb_part_replica_handlers,
};
/* In service, a part may depend on those before it. So parts let go from last to first. */
static const struct lb_part *const serving[] = {
	&lb_part_sockmap, &lb_part_same_host, &lb_part_steering, &lb_part_graft,
	&lb_part_nat,     &lb_part_udp,       &lb_part_xdp_hook, &lb_part_admission,
	&lb_part_xdp,     &lb_part_ranges,    &lb_part_bans,     &lb_part_floating,
	&lb_part_setup,   &lb_part_passing,   &lb_part_copies,   &lb_part_replica_handlers,
};
_Static_assert(sizeof(serving) == sizeof(opening), "each part is in both arrays");

const struct lb_parts lb_daemon_parts = {opening, serving, LB_ARRAY_SIZE(opening)};
