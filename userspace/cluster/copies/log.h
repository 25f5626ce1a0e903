/* SPDX-License-Identifier: MIT */
/* Logs what has changed from one report of the replicator to the next. One thread at a time. */
#ifndef LB_COPIES_LOG_H
#define LB_COPIES_LOG_H

#include "cluster/copies/report.h"

/* All zero at first. The members belong to log.c. */
struct lb_copies_log {
	char heir_line[320]; /* what was last logged about the heir */
	uint64_t heir_ms;    /* since when that is outdated; 0: it is not */
	uint64_t totals_ms;  /* no trouble is logged before this */
	struct lb_copies_totals totals;
};

void lb_copies_log(struct lb_copies_log *log, const struct lb_copies_report *was,
		   const struct lb_copies_report *is, uint64_t now_ms);

#endif
