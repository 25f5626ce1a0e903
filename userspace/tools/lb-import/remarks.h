/* SPDX-License-Identifier: MIT */
/*
 * What the user must know about a translation. Each remark is made once, with file, line and
 * directive: a text that does not quote the directive of its statement gets it as a prefix.
 */
#ifndef LB_IMPORT_REMARKS_H
#define LB_IMPORT_REMARKS_H

#include "tools/lb-import/statement.h"

/* Worst first. Those before LB_RANK_NOTE are differences, which make the exit code 2. */
enum lb_rank {
	LB_RANK_SECURITY,
	LB_RANK_OUTAGE,
	LB_RANK_ROUTING,
	LB_RANK_OTHER,
	LB_RANK_TIMING,
	LB_RANK_NOTE,
	LB_RANK_SKIP,
};

void lb_remark(enum lb_rank rank, const struct lb_stmt *s, const char *fmt, ...) LB_PRINTF(3, 4);

/* Clients that the original refuses get in, or a connection is protected less. */
#define lb_remark_security(...) lb_remark(LB_RANK_SECURITY, __VA_ARGS__)
/* A listener is lost, or clients that the original serves are refused or cut. */
#define lb_remark_outage(...) lb_remark(LB_RANK_OUTAGE, __VA_ARGS__)
/* Other servers get the clients. */
#define lb_remark_routing(...) lb_remark(LB_RANK_ROUTING, __VA_ARGS__)
/* Clients can notice it in another way, or the tool cannot tell how. */
#define lb_remark_differs(...) lb_remark(LB_RANK_OTHER, __VA_ARGS__)
/* Clients get the same, but sooner or later. */
#define lb_remark_timing(...) lb_remark(LB_RANK_TIMING, __VA_ARGS__)
/* Something changes for the operator only, such as logs or tools. */
#define lb_remark_note(...) lb_remark(LB_RANK_NOTE, __VA_ARGS__)

/* <s> is left out, which is a difference. Only its keywords are quoted: the rest may be secret. */
void lb_remark_unknown(const struct lb_stmt *s);
/* <s>, or its option <keyword> (may be NULL), has no effect on clients. These share one note. */
void lb_remark_skip(const struct lb_stmt *s, const char *keyword);

/* Ends the remarks, and sorts them by rank and place. Returns the number of differences. */
size_t lb_remarks_finish(struct lb_job *job);
/* Adds all remarks, one per line. */
void lb_remarks_list(struct lb_buffer *b);
/* Adds those about <rule> as YAML comments. NULL: those that belong to no single rule. */
void lb_remarks_comment(struct lb_buffer *b, const struct lb_node *rule, size_t indent);
/* Adds <text> as a YAML comment of as many lines as it needs. */
void lb_remarks_wrap(struct lb_buffer *b, const char *text, size_t indent);

#endif
