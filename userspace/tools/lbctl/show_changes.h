/* SPDX-License-Identifier: MIT */
/* Parts of the text about changes that other files print too. show.h has the whole replies. */
#ifndef LB_TOOLS_LBCTL_SHOW_CHANGES_H
#define LB_TOOLS_LBCTL_SHOW_CHANGES_H

#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>

/* Prints which backend a command has changed: "pg1 (10.0.0.1:5432) of rule db". */
void lb_show_subject(const json_t *row, FILE *out);
/* Prints a line that says how far a backend of the reply to `set` is from its state. */
void lb_show_wanted(const json_t *row, FILE *out);

/* Prints a line if the drain of <row> closes flows after a mere silence. */
void lb_show_silence(const json_t *row, FILE *out);

/* Whether the override <item> has terms for a drain that the file asks for. */
bool lb_override_has_only_terms(const json_t *item);

#endif
