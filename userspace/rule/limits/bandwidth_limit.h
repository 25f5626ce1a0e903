/* SPDX-License-Identifier: MIT */
/*
 * The bandwidth limits of a rule. All connections of a client (client_key.h) share two buckets, one
 * for each direction. So do all connections to a backend. budget.h queues the flows of a bucket.
 *
 * When the last connection of a client or backend ends, its debt is kept until it is paid, so that
 * a client gains nothing by reconnecting. At most LB_BANDWIDTH_IDLE_MAX such clients and backends
 * are kept. They and the open flows bound the memory.
 *
 * This file knows no descriptor, session or clock: <now> is CLOCK_MONOTONIC in nanoseconds. Any
 * thread may call these functions.
 */
#ifndef LB_LIMITS_BANDWIDTH_LIMIT_H
#define LB_LIMITS_BANDWIDTH_LIMIT_H

#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "config/config.h"
#include "rule/limits/budget.h"

/* Most clients and backends of a rule that are kept because of a debt, without a connection. */
#define LB_BANDWIDTH_IDLE_MAX 1024u

struct lb_bandwidth_limit;
struct lb_bandwidth_party; /* a client, or a backend */

/* The buckets of one flow. */
struct lb_bandwidth_share {
	struct lb_bandwidth_limit *limit;
	struct lb_bandwidth_party *client, *backend;
	struct lb_budget budget[2]; /* client to backend, and the way back */
};

/* True when <config> limits anything. */
bool lb_bandwidth_limit_is_set(const struct lb_bandwidth_limit_config *config);
/*
 * Returns how many buckets a rule with <backends> backends needs, in addition to two for each flow.
 */
uint32_t lb_bandwidth_limit_buckets(size_t backends);

/*
 * Makes the limits of a rule, with buckets of the table <buckets>, which must outlive them. Returns
 * 0 or -errno.
 */
int lb_bandwidth_limit_new(struct lb_bandwidth_limit **ret, struct lb_buckets *buckets,
			   const struct lb_bandwidth_limit_config *config);
/* Frees <*l>, which no flow may use any more. Does nothing for NULL inside. */
void lb_bandwidth_limit_free(struct lb_bandwidth_limit **l);

/*
 * Fills in <share> for a new flow of <client> to <backend>. Returns 0, -ENOMEM, or -ENOSPC if all
 * buckets are in use. After an error the flow must not be forwarded.
 */
int lb_bandwidth_limit_enter(struct lb_bandwidth_limit *l, struct lb_bandwidth_share *share,
			     const struct lb_addr *client, const struct lb_addr *backend,
			     uint64_t now);
/* The flow has ended, and no thread charges its buckets any more. */
void lb_bandwidth_limit_release(struct lb_bandwidth_share *share, uint64_t now);

/*
 * Changes the rates, also for open flows. Waiting flows must ask again afterwards: see
 * LB_FLOW_NEW_BANDWIDTH.
 */
void lb_bandwidth_limit_change(struct lb_bandwidth_limit *l,
			       const struct lb_bandwidth_limit_config *config, uint64_t now);

/* Number of clients with a connection or a debt. Removes those that have paid meanwhile. */
size_t lb_bandwidth_limit_clients(struct lb_bandwidth_limit *l, uint64_t now);

#endif
