/* SPDX-License-Identifier: MIT */
/*
 * The daemon's side of flows that began in the kernel (lb/nat.h): it logs and counts those that
 * have ended there, and takes over those that go on. From then on the flow table keeps them like
 * every graft. This part also gives the program entries of the table, and tells passive health
 * about backends that refuse connections. The workers with a flow table share all this work.
 */
#ifndef LB_TCP_NAT_FLOWS_H
#define LB_TCP_NAT_FLOWS_H

#include <stdbool.h>
#include <stdint.h>

#include "tcp/nat/backends.h"
#include "tcp/table/table.h"

/*
 * `ct count` and connlimit count a connection until its entry in conntrack is gone. Where the
 * firewall has one, an end wakes the daemon up. While more follow closely, it polls at this
 * distance, which the loop rounds up to about 4 ms. The kernel itself counts an ended connection as
 * long (nf_conncount.c, HZ=250).
 */
#define LB_NAT_POLL_MS 3u

struct lb_nat_claims;
struct lb_nat_flows;
/* One worker's part. */
struct lb_nat_shard;

/* To be called before any worker runs. The arguments must live longer. Returns 0 or -ENOMEM. */
int lb_nat_flows_new(struct lb_nat_flows **ret, struct lb_nat *nat,
		     struct lb_nat_backends *backends, struct lb_grafts *grafts);
void lb_nat_flows_free(struct lb_nat_flows **flows);

/* --- in the thread that follows the host ------------------------------------------------------ */

/* The program's tables have the routes as they are after <routings> (lb_host_subscriber). */
void lb_nat_flows_note_routes(struct lb_nat_flows *f, uint32_t routings);
/*
 * Says whether the host may masquerade (host/firewall.h), as it is assumed to at first. If not,
 * no other connection can get a port of ours, and most ports need no entry in conntrack.
 * To be called each second.
 */
void lb_nat_flows_note_masquerading(struct lb_nat_flows *f, bool possible);

/* Says whether the firewall may count open connections, as it is assumed to at first. */
void lb_nat_flows_note_counting(struct lb_nat_flows *f, bool possible);
/* Whether the path has no work for any shard: see MARKS in lb/nat_lease.h. Any thread. */
bool lb_nat_flows_doze(const struct lb_nat_flows *f);
/* Looks for work that has come while the shards doze. To be called each second, too. */
void lb_nat_flows_check(struct lb_nat_flows *f);
struct lb_nat_claims *lb_nat_flows_claims(struct lb_nat_flows *f);

/* --- in the thread of the shard's worker, or before it runs ----------------------------------- */

/*
 * Lets the worker of <account> serve <fd> as if a listener of the rule had accepted it. False: it
 * cannot, and the caller still has <fd>.
 */
typedef bool (*lb_nat_admit_fn)(struct lb_account *account, uint32_t rule_index, int fd,
				const struct lb_addr *client);

/* Prepares the part of the worker with <shard>, once. It belongs to <f>. NULL for NULL. */
struct lb_nat_shard *lb_nat_flows_shard(struct lb_nat_flows *f, struct lb_shard shard,
					struct lb_account *account, lb_nat_admit_fn admit);
/* Begins to work for <table>, whose source <s> is. */
void lb_nat_shard_start(struct lb_nat_shard *s, struct lb_flow_table *table);

/* These functions may be called with NULL. */

/* Returns <s> as the source of a flow table's flows; NULL for NULL. */
struct lb_flow_source *lb_nat_shard_source(struct lb_nat_shard *s);
/*
 * Begins to read what the program reports. Call this after each start, once the worker has its
 * listeners: a RESCUE needs them. So a takeover that fails leaves all reports to the other daemon.
 */
void lb_nat_shard_serve(struct lb_nat_shard *s);
/*
 * Leaves the path alone. When all shards have, another daemon can have it. Harmless when it has
 * stopped. Call lb_nat_shard_read() before if this daemon has served.
 */
void lb_nat_shard_stop(struct lb_nat_shard *s);
/* Counts and logs all flows that have ended, and warns of flows that were lost. */
void lb_nat_shard_read(struct lb_nat_shard *s);
/*
 * Gives all established flows to the flow table, before another daemon gets them: it may
 * be of an older version, which knows nothing of this path. The limits here go on counting those
 * that are just being opened.
 */
void lb_nat_shard_lend(struct lb_nat_shard *s);

#endif
