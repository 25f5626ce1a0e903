/* SPDX-License-Identifier: MIT */
/*
 * Limits the open connections of each client of a rule (client_key.h), across all workers. The
 * table holds only clients with a connection, so the number of flows bounds its memory.
 *
 * The nodes of a cluster may share the limit (cluster/limits). Then this node has its own quota,
 * and quota that it leases from others.
 *
 * For a rule on the path `nat`, the kernel has the sum of each client's connections there and here
 * (lb/nat_conns.h), and each change is a system call.
 *
 * This file knows no descriptor, session or clock. Any thread may call these functions.
 */
#ifndef LB_LIMITS_CLIENT_CONNECTION_LIMIT_H
#define LB_LIMITS_CLIENT_CONNECTION_LIMIT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "cluster/limits.h"
#include "rule/limits/usage.h"

struct lb_client_connection_limit;
struct lb_nat;

/* Makes a limit of <max> connections for each client. Returns 0 or -errno. */
int lb_client_connection_limit_new(struct lb_client_connection_limit **ret, uint32_t max);
/* Frees <*l>, which no thread may use any more. Does nothing for NULL inside. */
void lb_client_connection_limit_free(struct lb_client_connection_limit **l);

/* Changes the limit; clients with more connections keep them. 0: no limit. */
void lb_client_connection_limit_set(struct lb_client_connection_limit *l, uint32_t max);

/*
 * Shares the limit with the rule <rule> of the other nodes. <limits> is NULL to apply it to this
 * node alone. <limits> must live until the next call. One thread at a time.
 */
void lb_client_connection_limit_share(struct lb_client_connection_limit *l,
				      struct lb_limits *limits, const char *rule);

/*
 * Keeps the limit together with the programs of <nat>, for their rule <rule>. NULL: alone again.
 * <nat> must live until then, or until <l> is freed. One thread at a time.
 */
void lb_client_connection_limit_set_nat(struct lb_client_connection_limit *l, struct lb_nat *nat,
					uint32_t rule);

/*
 * Counts a new connection of <client>. Returns false if the client has reached the limit or memory
 * is exhausted: the connection must be refused. Else lb_client_connection_limit_release() must be
 * called when the connection ends. <now_us> is CLOCK_MONOTONIC.
 */
bool lb_client_connection_limit_take(struct lb_client_connection_limit *l,
				     const struct lb_addr *client, uint64_t now_us);
/* Counts an existing connection, whatever the limit. Returns false without memory. */
bool lb_client_connection_limit_adopt(struct lb_client_connection_limit *l,
				      const struct lb_addr *client);
/* The same for the flow in <entry> of the path `nat`, which the kernel may have counted so far. */
bool lb_client_connection_limit_inherit(struct lb_client_connection_limit *l,
					const struct lb_addr *client, uint32_t entry);
void lb_client_connection_limit_release(struct lb_client_connection_limit *l,
					const struct lb_addr *client);

/* Tells what lb_client_connection_limit_take() would find, and counts nothing. */
struct lb_limit_usage lb_client_connection_limit_usage(struct lb_client_connection_limit *l,
						       const struct lb_addr *client);
/* Number of clients that have a connection in the daemon. */
size_t lb_client_connection_limit_clients(struct lb_client_connection_limit *l);

#endif
