/* SPDX-License-Identifier: MIT */
/*
 * Claims ports towards backends in conntrack, for the program of the path `nat`: see CLAIMS in
 * lb/nat_lease.h.
 *
 * The programs could do this with conntrack's kfuncs. But distributions build conntrack as a
 * module, and loading a program that calls into a module needs CAP_SYS_ADMIN.
 *
 * Any thread. One at a time gets to work, as in the kernel's ctnetlink.
 */
#ifndef LB_TCP_NAT_CLAIMS_H
#define LB_TCP_NAT_CLAIMS_H

#include <pthread.h>

#include "kernel/nat/nat.h"
#include "tcp/table/entries.h"

/* The claims of one backend: consecutive values of its cursor, from <from> on. */
struct lb_nat_backend_claims {
	uint32_t from;
	uint32_t cursor;    /* the cursor at the last refill */
	uint32_t ahead;     /* how many ports the last refill claimed in advance */
	uint32_t spare;     /* the least that refills claim in advance */
	uint64_t filled_ns; /* the time of the last refill */
	uint64_t made_ns;   /* atomic: lb_nat_lease.claimed_ns, or 0 if some ports have no entry */
};

struct lb_nat_claims {
	struct lb_nat *nat;
	const struct lb_grafts *grafts;
	pthread_mutex_t lock; /* for the members below */
	uint64_t spare_ns;    /* when the budget for claims beyond the need will be whole again */
	struct lb_nat_backend_claims backends[LB_NAT_BACKENDS_MAX];
};

/* *c is all zero before. */
void lb_nat_claims_init(struct lb_nat_claims *c, struct lb_nat *nat,
			const struct lb_grafts *grafts);
void lb_nat_claims_fini(struct lb_nat_claims *c);

/* Does what a notice of the program asks for. Returns how many ports it has claimed. */
uint32_t lb_nat_claims_answer(struct lb_nat_claims *c, const struct lb_nat_notice *n);
/* Claims up to <ports> ports of <backend> anew, unless its claims are younger than <age_ns>. */
void lb_nat_claims_keep(struct lb_nat_claims *c, uint32_t backend, uint64_t age_ns, uint32_t ports);
/*
 * A flow to <backend> began at <accept_ns>. Returns the earliest time at which its port may have
 * been claimed, or 0 if the port may have no claim.
 */
uint64_t lb_nat_claims_time(const struct lb_nat_claims *c, uint32_t backend, uint64_t accept_ns);

#endif
