/* SPDX-License-Identifier: MIT */
/*
 * Counts a grafted flow while it lives and when it ends, and writes its log line. For the flow
 * table's thread only.
 */
#ifndef LB_TCP_TABLE_RECORD_H
#define LB_TCP_TABLE_RECORD_H

#include "flow/account/account.h"
#include "tcp/table/note.h"

/* Returns the carrier that the graft counts as. It is `nat` if the kernel began the flow. */
enum lb_carrier_id lb_graft_carrier(const struct lb_graft *g);
/* Notes in a new graft why its flow is not on the path `nat`, and returns that reason. */
void lb_graft_set_why(struct lb_graft *g, enum lb_why why);
enum lb_why lb_graft_why(const struct lb_graft *g);
/* Adds to the counters what the graft has moved since the last call. */
void lb_graft_count_bytes(struct lb_account *a, const struct lb_graft_owner *owner,
			  const struct lb_graft_note *note, struct lb_graft *g);
/* Counts the end of a graft and writes its log line. Call lb_graft_count_bytes() before. */
void lb_graft_record_end(struct lb_account *a, const struct lb_graft_owner *owner,
			 const struct lb_graft_note *note, const struct lb_graft *g,
			 const char *sni, uint64_t now_ns);

/*
 * Returns how long a flow has lived. The program notes the time of its last packet in jiffies, so
 * that time may lie slightly before the beginning.
 */
static inline uint64_t lb_graft_duration_ms(uint64_t accept_ns, uint64_t last_ns)
{
	return last_ns > accept_ns ? (last_ns - accept_ns) / 1000000 : 0;
}

#endif
