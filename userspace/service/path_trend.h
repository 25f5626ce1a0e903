/* SPDX-License-Identifier: MIT */
/*
 * Finds out whether one reason keeps most connections of a rule off the path `nat`, although the
 * rule is on it. The answer changes only after LB_PATH_TREND_LOOKS looks and
 * LB_PATH_TREND_CONNECTIONS connections in a row have spoken for another one. Pure.
 */
#ifndef LB_SERVICE_PATH_TREND_H
#define LB_SERVICE_PATH_TREND_H

#include <stdint.h>

#include "base/words.h"

#define LB_PATH_TREND_LOOKS       3u
#define LB_PATH_TREND_CONNECTIONS 20u
/*
 * A quiet rule cannot show whether its backends get leases again. LB_WHY_LEASE is forgotten after
 * so many looks that have not confirmed it.
 */
#define LB_PATH_TREND_LEASE_LOOKS 600u

/* The connections of a rule between two looks. */
struct lb_path_sample {
	uint64_t on_nat;
	uint64_t off_nat[LB_WHY_MAX_]; /* by reason */
	uint64_t renewals;             /* so many may say LB_WHY_LEASE although all is well */
};

/* All zero at first. */
struct lb_path_trend {
	enum lb_why why;             /* the answer; LB_WHY_NONE: no reason does */
	enum lb_why next;            /* what the latest looks have spoken for */
	uint64_t looks, connections; /* how many have spoken for <next> */
	uint32_t unconfirmed;        /* looks since the last one that spoke for <why> */
};

void lb_path_trend_add(struct lb_path_trend *t, const struct lb_path_sample *sample);

#endif
