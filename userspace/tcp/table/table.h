/* SPDX-License-Identifier: MIT */
/*
 * The flow table keeps the flows that are grafted for good. They have no session and no socket,
 * only their entry in the kernel's table, which outlives the daemon. The flow table counts their
 * bytes, and notices and logs their end. It ends flows that are idle or too old, and flows that the
 * daemon cuts.
 *
 * Each worker with a shard (shard.h) has a flow table for the entries of that shard. Every function
 * is for that worker's thread only.
 */
#ifndef LB_TCP_TABLE_TABLE_H
#define LB_TCP_TABLE_TABLE_H

#include <stddef.h>
#include <stdint.h>

#include "flow/store.h"
#include "tcp/table/entries.h"
#include "tcp/table/shard.h"

struct lb_flow_table;

/*
 * A source has flows in entries of the kernel's table that the flow table does not keep yet. The
 * path `nat` is one. The flow table asks it for a flow when it needs that flow, or the flow is old.
 */
struct lb_flow_source {
	/* Gives the flow of <entry> to the flow table (limits.h), if it has one of that age. */
	void (*offer)(struct lb_flow_source *s, uint32_t entry, uint64_t min_age_ns);
	/*
	 * Called once a second for an entry that the flow table does not keep. True: it took time.
	 */
	bool (*visit)(struct lb_flow_source *s, uint32_t entry);
	/*
	 * Resets a handshake of <which> that lacks only the client's ACK: its client may be
	 * connected already. False: <entry> has none.
	 */
	bool (*cut_half_open)(struct lb_flow_source *s, uint32_t entry,
			      const struct lb_flows *which);
	/* Gets back an entry whose flow has ended and lingered, and frees it with its keys. */
	void (*take_back)(struct lb_flow_source *s, uint32_t entry);
	bool (*has_flows)(struct lb_flow_source *s);
	/* Whether it has no flow, and will call lb_grafts_wake() before the next. May be NULL. */
	bool (*dozes)(struct lb_flow_source *s);
	/* Counts and logs a slice of the flows that have ended: lb_flow_store_ops.count_rest. */
	bool (*count_ended)(struct lb_flow_source *s, uint32_t *slices);
	/*
	 * Entries that the source of an earlier daemon had (LB_GRAFT_BY_PROGRAM) belong to this
	 * one.
	 */
	bool inherits;
};

struct lb_flow_table_opts {
	struct lb_account *account; /* of the flow table's worker */
	struct lb_grafts *grafts;
	struct lb_shard shard;
	struct lb_flow_source *source; /* NULL: none */
	const struct lb_rule *rules;
	size_t rules_count;         /* elements in <rules>; an element without config has no rule */
	struct lb_port_pool *ports; /* the allocator that has the local ports of adopted flows */
	/* Gives a flow a session: see return.h. NULL: no flow returns. */
	int (*take)(struct lb_account *a, uint32_t entry, enum lb_return_cause cause);
	/* The previous daemon still runs. Entries that are neither kept nor free belong to it until
	 * it lets go of them. */
	bool shared;
};

/*
 * Creates the flow table and takes over what the kernel's table holds. Grafts of an earlier daemon
 * go on. Flows that were not yet fully grafted are ended, unless <shared> says that the earlier
 * daemon still runs. To be called before any worker runs, in the order of the shards. 0 or -errno.
 */
int lb_flow_table_new(struct lb_flow_table **ret, const struct lb_flow_table_opts *opts);
/*
 * Frees the flow table and leaves the kernel's table as it is. No worker may run any more. *table
 * may be NULL.
 */
void lb_flow_table_free(struct lb_flow_table **table);

/*
 * Returns the table as a store of flows. Flows whose own rule was removed are selected with the
 * first rule. Flows that are handed over are not visited, but a cut ends them if they come back.
 */
struct lb_flow_store *lb_flow_table_store(struct lb_flow_table *ft);
/* Adds the addresses and the map elements of <entry>, which a session may still have. */
void lb_graft_details(struct lb_flow_details *d, struct lb_graft_table *t, uint32_t entry);

/* Returns the number of entries in the kernel's table, those of other shards too. */
uint32_t lb_flow_table_entries(const struct lb_flow_table *ft);
/* Gives a table that has had no source one, which has no flows yet. */
void lb_flow_table_set_source(struct lb_flow_table *ft, struct lb_flow_source *source);
/* Whether any shard has a living flow, or the kernel's program still has one (lb/nat.h). */
bool lb_flow_table_has_flows(const struct lb_flow_table *ft);
/*
 * Returns the first entry from <from> on with a living graft; <to> when there is none before it. If
 * the kernel's program still has the flow, the flow table takes it over.
 */
uint32_t lb_flow_table_next(struct lb_flow_table *ft, uint32_t from, uint32_t to);

/*
 * The flow of <entry>, which has just come from the source, has the routes that the host had after
 * so many changes (lb_host_subscriber.routings). If no other has followed, they are not looked up.
 */
void lb_flow_table_note_routes(struct lb_flow_table *ft, uint32_t entry, uint32_t routings);
/* Handles the ends of flows that the program has reported until now, without waiting for more. */
void lb_flow_table_catch_up(struct lb_flow_table *ft);

/* Brings the byte counters up to date with the graft <entry>. */
void lb_flow_table_count_bytes(struct lb_flow_table *ft, uint32_t entry);
/* Ends the graft <entry> with <reason> and a RST to both peers. */
void lb_flow_table_end(struct lb_flow_table *ft, uint32_t entry, enum lb_reason reason);
/*
 * Ends the living graft <entry> with <reason> and a FIN to both peers. Returns 0, or a negative
 * value when the graft lives on. -EBUSY: a peer has yet to take data. -EAGAIN: data has just moved.
 * Another -errno: this host lacks something.
 */
int lb_flow_table_close(struct lb_flow_table *ft, uint32_t entry, enum lb_reason reason);

/* --- from one daemon to the next -------------------------------------------------------------- */

/*
 * Leaves the grafts to another daemon. This daemon no longer counts them and does nothing more
 * about them. Call lb_grafts_lend() before, and wait until every worker has finished the event-loop
 * iteration in which it may not have noticed that.
 */
void lb_flow_table_hand_over(struct lb_flow_table *ft);
/*
 * Takes the grafts back after the other daemon has failed, with their rules and backends. Call
 * lb_grafts_lend() and wait for the workers before, as for lb_flow_table_hand_over().
 */
void lb_flow_table_take_back(struct lb_flow_table *ft);
/*
 * For a <shared> table: the previous daemon has ended, so this one takes over the entries that it
 * still had.
 */
void lb_flow_table_adopt_rest(struct lb_flow_table *ft);

/* Returns how many flows of other daemons the flow table has adopted so far. */
uint32_t lb_flow_table_adopted(const struct lb_flow_table *ft);

/* lb_rule_find() among the rules of <ft>. */
const struct lb_rule *lb_flow_table_find_rule(const struct lb_flow_table *ft,
					      struct lb_rule_clues clues);

#endif
