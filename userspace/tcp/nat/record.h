/* SPDX-License-Identifier: MIT */
/*
 * Counts flows that began in the kernel (lb/nat.h), and writes the log line of those that also
 * ended there. For workers with a flow table.
 */
#ifndef LB_TCP_NAT_RECORD_H
#define LB_TCP_NAT_RECORD_H

#include <lb/nat.h>

#include "flow/account/account.h"
#include "tcp/table/entries.h"

/*
 * Counts a flow of which the daemon has never known, and writes its log line. All fields mean the
 * same as for a graft. <owner> has the rule and the backend, each NULL when it no longer exists.
 */
void lb_nat_record_end(struct lb_account *a, struct lb_nat *nat, const struct lb_graft_owner *owner,
		       const struct lb_nat_record *r);
/*
 * Counts the beginning of a flow that the daemon has just taken over. Its bytes, its first byte and
 * its end are counted as for every graft.
 */
void lb_nat_record_begin(struct lb_account *a, const struct lb_graft_owner *owner,
			 const struct lb_graft *g);
/* Counts <count> tries to connect to the backend of <owner> that have failed. */
void lb_nat_record_failed(struct lb_account *a, const struct lb_graft_owner *owner,
			  enum lb_nat_failure how, uint32_t count);
/* Adds the tries in <failed> to *tries, for the access log. Any thread may call this one. */
void lb_nat_record_tries(struct lb_nat *nat, const struct lb_nat_failures *failed,
			 struct lb_failed_tries **tries);
/* The word for the operator, for the counter of a SYN that was left to the listener. */
enum lb_why lb_nat_record_why(enum lb_nat_counter left);

#endif
