/* SPDX-License-Identifier: MIT */
/* A table of UDP flows in the BPF maps of tc_udp, which this process maps. Main thread. */
#ifndef LB_UDP_TABLE_MAPS_H
#define LB_UDP_TABLE_MAPS_H

#include "kernel/mapping.h"
#include "kernel/udp/program.h"
#include "udp/table/table.h"

/* All zero: there is none. */
struct lb_udp_table_maps {
	struct lb_udp_table table;
	struct lb_mappings mappings;
};

/* Makes an empty table in the new maps of <p>. Returns 0 or -errno. */
int lb_udp_table_maps_make(struct lb_udp_table_maps *ret, const struct lb_udp_program *p,
			   uint32_t entries);
/* Maps the table that another daemon has made in <fds>. Returns NULL, or why it cannot be used. */
const char *lb_udp_table_maps_open(struct lb_udp_table_maps *ret, const int fds[LB_UDP_MAP_MAX_]);
void lb_udp_table_maps_close(struct lb_udp_table_maps *m);

#endif
