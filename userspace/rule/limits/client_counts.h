/* SPDX-License-Identifier: MIT */
/*
 * Counts the open connections of each client of a rule (client_key.h). The table has the daemon's
 * own. For a rule on the path `nat` they are also in the kernel's table, beside those of the
 * programs, and that sum decides: see lb/nat_conns.h.
 *
 * The caller holds a lock.
 */
#ifndef LB_LIMITS_CLIENT_COUNTS_H
#define LB_LIMITS_CLIENT_COUNTS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/list.h"
#include "rule/limits/client_table.h"

struct lb_nat;

struct lb_client_count {
	struct lb_hash_item client;
	struct lb_list spilled; /* linked: the kernel's table lacks this client */
	uint32_t connections;   /* in the daemon */
	/*
	 * For the caller, if nodes share the limit: the connections that this client may have here.
	 * Valid only while <sharing> equals that of the limit.
	 */
	uint32_t max, sharing;
};

struct lb_client_counts {
	struct lb_hash_table table;
	struct lb_nat *nat; /* NULL: the daemon has all connections */
	uint32_t rule;
	struct lb_list spilled;
};

/* Returns 0 or -errno. Call lb_client_counts_fini() in both cases. */
int lb_client_counts_init(struct lb_client_counts *all);
void lb_client_counts_fini(struct lb_client_counts *all);

/* Counts together with the programs of <nat>, which admit up to <limit>. NULL: alone again. */
void lb_client_counts_set_nat(struct lb_client_counts *all, struct lb_nat *nat, uint32_t rule,
			      uint32_t limit);
/* Tells the programs of a new limit. 0: they stop counting. */
void lb_client_counts_set_limit(struct lb_client_counts *all, uint32_t limit);

/* NULL: <client> has no connection in the daemon. */
struct lb_client_count *lb_client_counts_find(const struct lb_client_counts *all,
					      const struct lb_addr *client);
/*
 * Adds a connection, and returns how many the client has then. 0: it has <max> already, or memory
 * is exhausted.
 */
uint32_t lb_client_counts_add(struct lb_client_counts *all, const struct lb_addr *client,
			      uint32_t max);
/* Makes the flow in <entry> a connection of the daemon. False: the kernel had not counted it. */
bool lb_client_counts_inherit(struct lb_client_counts *all, const struct lb_addr *client,
			      uint32_t entry);
void lb_client_counts_remove(struct lb_client_counts *all, const struct lb_addr *client);
uint32_t lb_client_counts_read(const struct lb_client_counts *all, const struct lb_addr *client);

typedef void lb_client_counts_fn(void *arg, const uint8_t key[16], uint32_t connections);
/* Calls <fn> for each client with a connection or a handshake. */
void lb_client_counts_each(const struct lb_client_counts *all, lb_client_counts_fn *fn, void *arg);

#endif
