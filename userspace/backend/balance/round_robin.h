/* SPDX-License-Identifier: MIT */
/*
 * Weighted round robin as a table: one full cycle of picks, computed once, read by all workers.
 *
 * With weights w_i and W = sum(w_i), after any t picks backend i has been picked within 1 of its
 * exact share t * w_i / W. This is smoother than the usual greedy "current weight" method, whose
 * deviation grows with the number of backends. Idea: P-fair scheduling on one processor (Baruah et
 * al., "Proportionate Progress", 1996): pick k of backend i belongs into the window
 * [floor(k W / w_i), ceil((k + 1) W / w_i)), earliest deadline first.
 *
 * This file knows no descriptor, session or clock.
 */
#ifndef LB_BALANCE_ROUND_ROBIN_H
#define LB_BALANCE_ROUND_ROBIN_H

#include <stddef.h>
#include <stdint.h>

#include "backend/balance/method.h"

struct lb_round_robin;

/*
 * A backend with weight 0 is left out; other weights are at most 65536. Returns 0, -ENOMEM, or
 * -E2BIG if the cycle would be longer than 2^24 picks. The cost is O(W log n) after the weights are
 * divided by their greatest common divisor.
 * The caller frees *ret with free().
 */
int lb_select_round_robin_new(struct lb_round_robin **ret, const uint32_t *weights, size_t n);

/* Number of picks in one cycle; 0 if all weights are 0. */
uint32_t lb_select_round_robin_cycle(const struct lb_round_robin *rr);
/* The picks of one cycle. */
const uint32_t *lb_select_round_robin_picks(const struct lb_round_robin *rr);

/*
 * Returns the index of the backend for <turn>, or LB_SELECT_NONE if all weights are 0. The cycle
 * repeats. The table never changes, so any thread may read it.
 */
uint32_t lb_select_round_robin_pick(const struct lb_round_robin *rr, uint64_t turn);

#endif
