/* SPDX-License-Identifier: MIT */
/* What the user must know about a translation. Each remark is made once, with file and line. */
#ifndef LB_IMPORT_REMARKS_H
#define LB_IMPORT_REMARKS_H

#include "tools/lb-import/statement.h"

/* Clients will be served otherwise than by the original. The exit code is then 2. */
void lb_remark_differs(const struct lb_stmt *s, const char *fmt, ...) LB_PRINTF(2, 3);
/* Something changes for the operator only, such as logs or tools. */
void lb_remark_note(const struct lb_stmt *s, const char *fmt, ...) LB_PRINTF(2, 3);
/* <s> is left out, which is a difference. Only its keywords are quoted: the rest may be secret. */
void lb_remark_unknown(const struct lb_stmt *s);
/* <s>, or its option <keyword> (may be NULL), has no effect on clients. These share one note. */
void lb_remark_skip(const struct lb_stmt *s, const char *keyword);

/* Ends the remarks, and sorts them by their location. Returns the number of differences. */
size_t lb_remarks_finish(struct lb_job *job);
/* Adds all remarks, one per line. */
void lb_remarks_list(struct lb_buffer *b);
/* Adds those about <rule> as YAML comments. NULL: those that belong to no single rule. */
void lb_remarks_comment(struct lb_buffer *b, const struct lb_node *rule, size_t indent);
/* Adds <text> as a YAML comment of as many lines as it needs. */
void lb_remarks_wrap(struct lb_buffer *b, const char *text, size_t indent);

#endif
