/* SPDX-License-Identifier: MIT */
/* The memory of the table of UDP flows. Main thread. */
#ifndef LB_UDP_STORE_H
#define LB_UDP_STORE_H

#include "udp/table.h"

struct lb_udp_store {
	struct lb_udp_table table;
	int fd;
	size_t bytes;
};

/* Makes an empty table with room for <entries> flows. Returns 0 or -errno. */
int lb_udp_store_open(struct lb_udp_store **ret, uint32_t entries);
/* Does nothing for NULL inside. */
void lb_udp_store_close(struct lb_udp_store **store);

#endif
