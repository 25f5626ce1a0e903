/* SPDX-License-Identifier: MIT */
/*
 * Logs how many SYNs the kernel has refused, and in which way: up to one line a minute for each
 * rule. At the level debug it also names some of their clients. Refused connections are in the
 * access log.
 */
#ifndef LB_SERVICE_ADMISSION_LOG_H
#define LB_SERVICE_ADMISSION_LOG_H

#include "kernel/admission/admit.h"

struct lb_service;

/* All zero at first. */
struct lb_admission_log {
	uint64_t next_ns;
	struct lb_admission_seen {
		uint64_t refused, resets;
	} seen[LB_ADMIT_RULES_MAX]; /* by rule: totals at the last look */
};

/*
 * To be called every second or so, by one thread. Holds <service> for a moment when it has
 * something to log.
 */
void lb_admission_log_tick(struct lb_admission_log *l, struct lb_service *service,
			   struct lb_admit *admit, uint64_t now_ns);

#endif
