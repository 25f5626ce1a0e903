/* SPDX-License-Identifier: MIT */
/*
 * The rules and SNI routes that a change of the configuration has renamed. Bans, saved changes and
 * the state of the previous daemon know rules by name, and are translated here. Pure: any thread.
 */
#ifndef LB_SERVICE_RENAMES_H
#define LB_SERVICE_RENAMES_H

#include "service/recognise.h"

/* All zero: nothing is renamed. */
struct lb_renames {
	json_t *now;    /* {OLD NAME: NEW NAME} */
	json_t *before; /* {NEW NAME: OLD NAME} */
};

/* Collects the renames of <k>. Returns 0 or -ENOMEM. */
int lb_renames_of(struct lb_renames *r, const struct lb_kinship *k);
/* The same for <config> and the lb_outlines_write() of an earlier one. Also returns -EINVAL. */
int lb_renames_since(struct lb_renames *r, const json_t *outlines, const struct lb_config *config);
void lb_renames_fini(struct lb_renames *r);

/* Returns the new name for <was>, or <was> itself. NULL: another rule has taken that name. */
const char *lb_renames_now(const struct lb_renames *r, const char *was);
/* Returns the old name for <is>, or <is> itself. NULL: another rule has had that name. */
const char *lb_renames_before(const struct lb_renames *r, const char *is);
/*
 * Renames the member "rule" of each item in <json>, a list or an object with lists at any depth.
 * Deletes the items whose name has been taken.
 */
void lb_renames_apply(const struct lb_renames *r, json_t *json);

#endif
