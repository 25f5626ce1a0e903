/* SPDX-License-Identifier: MIT */
/*
 * The daemon's side of one rule's stock (lb/udp_stock.h): it adds turns, prepares and withdraws
 * their entries, and learns of the flows that the kernel has begun. prepare.c says when.
 */
#ifndef LB_UDP_NAT_STOCK_H
#define LB_UDP_NAT_STOCK_H

#include <lb/udp_stock.h>

#include "udp/internal.h"

struct lb_udp_stock_handle;

/* What the daemon alone knows of a struct lb_udp_turn. */
struct lb_udp_pick {
	struct lb_udp_stock_handle *stock;
	struct lb_backend *backend;       /* with a reference; it does not count the turn */
	struct lb_udp_entry *entry;       /* PREPARED, or begun and not collected yet; NULL: none */
	const struct lb_udp_lease *lease; /* of <entry> */
};

struct lb_udp_stock_handle {
	struct lb_udp *udp;
	const struct lb_rule *rule;
	struct lb_udp_stock *mapped; /* the part that the program sees */
	uint32_t collected;          /* the turns before this one hold nothing any more */
	struct lb_udp_pick picks[LB_UDP_STOCK_TURNS];
};

/* Entries or ports have run out. For some time, all that are left are for flows that need them. */
void lb_udp_note_scarcity(struct lb_udp *u);

/* Makes <mapped> the stock of <rule>, without turns. False: its access list is too long. */
bool lb_udp_stock_init(struct lb_udp_stock_handle *s, struct lb_udp *u, const struct lb_rule *rule,
		       struct lb_udp_stock *mapped);
/* Afterwards the kernel begins no flow of the stock, and the daemon knows all that it has begun. */
void lb_udp_stock_fini(struct lb_udp_stock_handle *s);

/* Counts the flows that the kernel has begun. */
void lb_udp_stock_collect(struct lb_udp_stock_handle *s);
/*
 * Adds turns until <depth> wait, and prepares entries for them. With <all> it also looks at the
 * older turns: it prolongs their entries, or withdraws them. Returns whether there may be entries.
 */
bool lb_udp_stock_fill(struct lb_udp_stock_handle *s, uint32_t depth, bool all);
/* Frees all entries that are not claimed, and keeps the turns. Returns whether there were any. */
bool lb_udp_stock_withdraw(struct lb_udp_stock_handle *s);
/* Takes the next turn for a flow of the daemon. Returns the id of its backend; 0: none waits. */
uint64_t lb_udp_stock_take_turn(struct lb_udp_stock_handle *s);

#endif
