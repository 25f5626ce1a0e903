/* SPDX-License-Identifier: MIT */
/* What lbctl and the metrics show of UDP. As in udp.h, <u> is the last worker's shard. */
#ifndef LB_UDP_REPORT_H
#define LB_UDP_REPORT_H

#include "udp/udp.h"

struct lb_udp_report {
	uint64_t flows;   /* open ones */
	uint64_t awaited; /* those of them that a stop waits for */
	uint64_t entries; /* of the table that are not free: with the flows whose port rests */
	uint64_t entries_max;
	uint64_t ports; /* that have a socket */
	uint64_t late;  /* answers that came while a port rested, counted when the rest is over */
	uint64_t on_path
		[LB_CARRIER_MAX_]; /* open flows, by their path when they were last counted */
	uint64_t dropped[LB_UDP_DROP_MAX_];
	/* The datagrams that each worker but the last has sent, from <first_other> on. */
	uint64_t sent[LB_UDP_SHARDS_MAX - 1];
	uint32_t first_other, others_count;
	const struct lb_udp_program *program; /* has further counters; may be NULL */
};

/* Any thread. */
struct lb_udp_report lb_udp_report(const struct lb_udp *u);
/* Why the kernel's program forwards for no rule; LB_WHY_NONE: it is in service. Any thread. */
enum lb_why lb_udp_why_not_kernel(const struct lb_udp *u);
/* Adds to the counters what the kernel has dropped at the listeners since the last call. */
void lb_udp_count_overflows(struct lb_udp *u);

#endif
