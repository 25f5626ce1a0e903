/* SPDX-License-Identifier: MIT */
/* Parts of the text about changes that other files print too. show.h has the whole replies. */
#ifndef LB_TOOLS_LBCTL_SHOW_CHANGES_H
#define LB_TOOLS_LBCTL_SHOW_CHANGES_H

#include <jansson.h>
#include <stdio.h>

/* Prints which backend a command has changed: "pg1 (10.0.0.1:5432) of rule db". */
void lb_show_subject(const json_t *row, FILE *out);
/* Prints a line that says how far a backend of the reply to `set` is from its state. */
void lb_show_wanted(const json_t *row, FILE *out);

#endif
