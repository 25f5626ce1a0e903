/* SPDX-License-Identifier: MIT */
/* Reads the backends in a reply, for tables and `top`. An older daemon tells less. Pure. */
#ifndef LB_TOOLS_LBCTL_BACKEND_H
#define LB_TOOLS_LBCTL_BACKEND_H

#include <jansson.h>

/*
 * Returns a new array with the backends of <reply> and, last in their rule, the entries that have
 * no address. NULL: out of memory.
 */
json_t *lb_reply_backends(const json_t *reply);

/* Returns the name of the backend <row>, or else its `addr`. */
const char *lb_row_title(const json_t *row);
/* Returns its state, with failed connects if the daemon tells of them. */
const char *lb_row_condition(const json_t *row);
/* Returns the same for people: a drain that is done reads "drained", not "draining". */
const char *lb_row_state_text(const json_t *row);
/* Returns whether it is a backup, gets clients as one, or has no checks; "": none of these. */
const char *lb_row_marks(const json_t *row);

#endif
