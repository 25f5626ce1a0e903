/* SPDX-License-Identifier: MIT */
/* Tells the log, the metrics and trust.h of a flow that hangs or loses packets. Any worker. */
#ifndef LB_TCP_TABLE_CHECK_REPORT_H
#define LB_TCP_TABLE_CHECK_REPORT_H

#include "tcp/table/entries.h"

/* <rule> and <b> are those of the flow <g>, or NULL. */
void lb_graft_report_stall(struct lb_grafts *grafts, const struct lb_graft *g,
			   const struct lb_rule *rule, const struct lb_backend *b,
			   enum lb_graft_stall_cause cause, uint64_t now_ns);

#endif
