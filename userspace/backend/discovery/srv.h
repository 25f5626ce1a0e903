/* SPDX-License-Identifier: MIT */
/*
 * Turns the SRV records of a service (RFC 2782) into addresses with ranks and weights. The result
 * does not depend on the order of the records, which name servers rotate. This file asks no server.
 * A name with a port counts as one record, whose target is the name itself.
 */
#ifndef LB_BACKEND_DISCOVERY_SRV_H
#define LB_BACKEND_DISCOVERY_SRV_H

#include "backend/discovery/resolve.h"

/* With `addresses: first`, so many addresses of a record's target may stand in for each other. */
#define LB_SRV_ALTERNATIVES_MAX 8u

struct lb_srv_record {
	const char *target;
	uint16_t priority, weight, port;
	struct lb_addr *addrs; /* of the target, the best one first; their ports do not matter */
	uint32_t addrs_count;
};

/* The last records of a name, for a look-up in which some targets fail, and for an upgrade. */
struct lb_srv_memory {
	size_t count;
	struct lb_srv_record records[]; /* own their targets and addresses */
};

/* Replaces *memory by a copy of <records>. Returns 0, or -ENOMEM: *memory stays. */
int lb_srv_remember(struct lb_srv_memory **memory, const struct lb_srv_record *records,
		    size_t count);
/* Returns a record of <memory> (may be NULL) with the addresses of <target>; NULL: it has none. */
const struct lb_srv_record *lb_srv_recall(const struct lb_srv_memory *memory, const char *target);
/* Frees *memory. Does nothing for NULL inside. */
void lb_srv_forget(struct lb_srv_memory **memory);

/* Appends <addrs> to those of <record>, which the caller frees. Returns 0 or -ENOMEM. */
int lb_srv_add_addresses(struct lb_srv_record *record, const struct lb_addr *addrs, uint32_t count);
/* Sorts <records> by preference, so that a limit on their number leaves out the least wanted. */
void lb_srv_sort(struct lb_srv_record *records, size_t count);
/*
 * Makes an array of the addresses of the sorted <records>, which the caller frees. Returns its
 * length or -ENOMEM.
 *
 * With `addresses: all`, the addresses of a target share the weight of its record. Otherwise one of
 * them is used at a time, so each has the whole weight. An address that several records lead to has
 * the best of their priorities, and the sum of their weights in that priority.
 */
int lb_srv_rank(const struct lb_srv_record *records, size_t count, enum lb_resolve_addresses use,
		struct lb_resolved **ret);

#endif
