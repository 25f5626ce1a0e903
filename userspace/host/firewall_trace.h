/* SPDX-License-Identifier: MIT */
/*
 * Remembers the chains and rules of one reading of nftables, to compare them with a later one. ufw
 * writes its chains anew for each ban, and only the result shows that little has changed. The
 * contents of sets are not in a trace. Pure.
 */
#ifndef LB_HOST_FIREWALL_TRACE_H
#define LB_HOST_FIREWALL_TRACE_H

#include <stddef.h>

#include "host/scope.h"

struct nlmsghdr;

/* All zero: it is not whole, and equals no other. */
struct lb_firewall_trace {
	struct lb_firewall_step {
		uint64_t hash;
		struct lb_scope scope;
	} * steps;
	size_t count;
	bool is_whole;
};

/* These two do nothing with NULL. <n> is a rule, or a chain that has a hook. */
void lb_firewall_trace_begin(struct lb_firewall_trace *t);
void lb_firewall_trace_add(struct lb_firewall_trace *t, const struct nlmsghdr *n);
void lb_firewall_trace_free(struct lb_firewall_trace *t);
void lb_firewall_trace_copy(struct lb_firewall_trace *to, const struct lb_firewall_trace *from);

/* Whether <a> and <b> differ only by rules whose scope does not matter. In doubt they differ. */
bool lb_firewall_traces_agree(const struct lb_firewall_trace *a, const struct lb_firewall_trace *b,
			      bool (*matters)(void *arg, const struct lb_scope *scope), void *arg);

#endif
