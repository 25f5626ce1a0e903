/* SPDX-License-Identifier: MIT */
/* Writes the tree as YAML, in the style of the manual: what fits into one line stands in one. */
#ifndef LB_IMPORT_PRINT_H
#define LB_IMPORT_PRINT_H

#include "tools/lb-import/output.h"

/* With <for_check>, samples stand for variables and there are no comments. */
void lb_print(struct lb_buffer *b, const struct lb_node *root, bool for_check);
/* Adds the value of <node>, in one line. */
void lb_print_value(struct lb_buffer *b, const struct lb_node *node);

#endif
