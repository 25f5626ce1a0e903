/* SPDX-License-Identifier: MIT */
/*
 * The addresses of a syslog server. The writer of the access log has no event loop, so a lookup has
 * one of its own, which each step runs once. Nothing here blocks. One thread at a time.
 */
#ifndef LB_ACCOUNT_SYSLOG_LOOKUP_H
#define LB_ACCOUNT_SYSLOG_LOOKUP_H

#include "config/syslog.h"

#define LB_SYSLOG_ADDRESSES_MAX 16u

/* All zero but <server> is a lookup that has not begun. It must not move afterwards. */
struct lb_syslog_lookup {
	struct lb_syslog_server server;
	/* The last good answer. A failed lookup leaves it alone. */
	struct lb_addr found[LB_SYSLOG_ADDRESSES_MAX];
	uint32_t count;
	char cause[160]; /* why the last lookup has failed; "": it has not */
	uint64_t next_ms;
	struct lb_loop *loop;
	struct lb_resolve *resolve; /* NULL: no lookup is under way */
};

/* Goes on with a lookup. If an address is <wanted>, begins one when the last answer is too old. */
void lb_syslog_lookup_step(struct lb_syslog_lookup *l, bool wanted);
bool lb_syslog_lookup_has(const struct lb_syslog_lookup *l, const struct lb_addr *addr);
void lb_syslog_lookup_fini(struct lb_syslog_lookup *l);

#endif
