/* SPDX-License-Identifier: MIT */
/*
 * Consistent hashing with a Maglev table (Eisenbud et al., NSDI 2016). One lookup finds the backend
 * of a hash. Each backend owns a part of the table by its weight. When a backend goes, nearly all
 * clients of the others keep their backend. The table depends only on the identities and weights of
 * the backends, not on their order. So all nodes with the same backends send a client to the same
 * one, also after a restart.
 *
 * This file knows no descriptor, session or clock. A table never changes, so any thread may read
 * it.
 */
#ifndef LB_BALANCE_MAGLEV_H
#define LB_BALANCE_MAGLEV_H

#include <stddef.h>
#include <stdint.h>

struct lb_maglev;

/*
 * <ids> are well-mixed hashes that identify the <n> backends on every node. A backend with weight 0
 * is left out. Returns 0 or -errno.
 * The caller frees *ret with free().
 */
int lb_select_maglev_new(struct lb_maglev **ret, const uint64_t *ids, const uint32_t *weights,
			 size_t n);

/*
 * Returns the backends of all *count slots; there are none if all weights are 0.
 * lb_select_maglev_pick() looks at the one with number <hash> modulo *count.
 */
const uint32_t *lb_select_maglev_slots(const struct lb_maglev *m, uint32_t *count);
/* Returns the index of the backend for <hash>, or LB_SELECT_NONE if all weights are 0. */
uint32_t lb_select_maglev_pick(const struct lb_maglev *m, uint64_t hash);

#endif
