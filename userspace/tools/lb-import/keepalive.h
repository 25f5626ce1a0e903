/* SPDX-License-Identifier: MIT */
/* TCP keepalive. The originals take from the host's sysctls what their file leaves open. */
#ifndef LB_IMPORT_KEEPALIVE_H
#define LB_IMPORT_KEEPALIVE_H

#include "tools/lb-import/output.h"

/* The keepalive of one side. A number that is 0 is left open. */
struct lb_import_keepalive {
	const struct lb_stmt *from; /* what turns it on; NULL: it is off */
	uint64_t idle_ms, interval_ms, probes;
};

/* Writes the one keepalive that <pool> has for both sides. */
void lb_import_keepalive(struct lb_node *pool, struct lb_import_keepalive of_client,
			 struct lb_import_keepalive of_server);

#endif
