/* SPDX-License-Identifier: MIT */
/*
 * The entries of lb_nat_backends (lb/nat_rule.h): which backend of which rule each one stands for.
 * The program counts its flows there, so an entry outlives its backend until these have ended.
 */
#ifndef LB_TCP_NAT_BACKENDS_H
#define LB_TCP_NAT_BACKENDS_H

#include "flow/account/account.h"
#include "host/scope.h"
#include "kernel/nat/nat.h"
#include "tcp/table/entries.h"

/*
 * After its last flow an entry rests for so long. A flow that was reset gives up its slot at once,
 * and is recorded up to two seconds later.
 */
#define LB_NAT_REST_S 5u

struct lb_nat_backends;

/* To be called before any worker runs. <nat> must live longer. Returns 0 or -ENOMEM. */
int lb_nat_backends_new(struct lb_nat_backends **ret, struct lb_nat *nat);
/* Lets go of all backends, when no worker runs any more and the rules still exist. */
void lb_nat_backends_free(struct lb_nat_backends **backends);

/*
 * Gives <b>, a backend of <rule>, an entry that it shares with the program (lb_select_set_nat()).
 * If an earlier daemon had an entry for a rule of this name and for this address, it is that one,
 * so that the flows of then still count towards the limit. The caller fills in the own addresses
 * (lb_nat_backend.source) after this. Returns 0 with *index, or -errno. Any thread, without a
 * pool's lock.
 */
int lb_nat_backends_add(struct lb_nat_backends *all, const struct lb_rule *rule,
			struct lb_backend *b, uint32_t *index);
/*
 * The program must not pick <index> any more. The entry becomes free some seconds after its last
 * flow has ended; until then it holds a reference to the backend. Any thread, without a pool's
 * lock.
 */
void lb_nat_backends_remove(struct lb_nat_backends *all, uint32_t index);
/*
 * Number of established flows that only the program has: those that are a second old at most. 0
 * while another daemon has the path, and for NULL. Any thread.
 */
uint64_t lb_nat_backends_count_flows(const struct lb_nat_backends *all);
/* Adds these flows to <active> of their rules. <sums> has <count> rules, by their index. */
void lb_nat_backends_add_active(const struct lb_nat_backends *all, struct lb_counters *sums,
				size_t count);

/* --- for any thread --------------------------------------------------------------------------- */

/* The number of entries whose backends are in service, and how often that set has changed. */
uint32_t lb_nat_backends_count(const struct lb_nat_backends *all);
uint32_t lb_nat_backends_changes(const struct lb_nat_backends *all);
bool lb_nat_backends_is_current(const struct lb_nat_backends *all, uint32_t index);
/* Returns the backend of a current entry, with a reference; or NULL. Without a pool's lock. */
struct lb_backend *lb_nat_backends_get(struct lb_nat_backends *all, uint32_t index);
/* When the entry last had a client, to the second; 0: never. */
uint64_t lb_nat_backends_used_ns(const struct lb_nat_backends *all, uint32_t index);
/* Whether <scope> has the address of a backend, or one from which connections to it leave. */
bool lb_nat_backends_have_address_in(const struct lb_nat_backends *all,
				     const struct lb_scope *scope);
/* No entry belongs to a rule from this index on. */
uint32_t lb_nat_backends_rules(const struct lb_nat_backends *all);

/*
 * Returns the first entry from <index> on that may have flows, or is yet to become free (MARKS in
 * lb/nat_lease.h). LB_NAT_BACKENDS_MAX: there is none.
 */
uint32_t lb_nat_backends_next_marked(const struct lb_nat_backends *all, uint32_t index);
#define lb_nat_backends_for_each_marked(i, all)                                           \
	for (uint32_t i = lb_nat_backends_next_marked(all, 0); (i) < LB_NAT_BACKENDS_MAX; \
	     (i) = lb_nat_backends_next_marked(all, (i) + 1))

/* --- for the workers that have a shard -------------------------------------------------------- */

/* Entries from this one on were never in use. */
uint32_t lb_nat_backends_used(const struct lb_nat_backends *all);
/* No entry becomes free between these two calls, which must not nest. */
void lb_nat_backends_hold(struct lb_nat_backends *all);
void lb_nat_backends_let_go(struct lb_nat_backends *all);
/*
 * Returns the rule and the backend of an entry; NULL: it is free, or of an earlier daemon. All but
 * the first shard use it only under lb_nat_backends_hold().
 */
const struct lb_graft_owner *lb_nat_backends_owner(const struct lb_nat_backends *all,
						   uint32_t index);
/* The program has recorded a flow of the entry: its rest begins anew. */
void lb_nat_backends_note_record(struct lb_nat_backends *all, uint32_t index);
/* With <apart>, another daemon has the entries from now on. Otherwise they are ours again. */
void lb_nat_backends_set_apart(struct lb_nat_backends *all, bool apart);

/* --- for the first of them -------------------------------------------------------------------- */

/* Counts the failed tries at the entry's backend since the last call. */
void lb_nat_backends_count_failures(struct lb_nat_backends *all, struct lb_account *account,
				    uint32_t index);
/* Frees the entries that have rested. Once a second. True: any has had a connection since then. */
bool lb_nat_backends_age(struct lb_nat_backends *all, uint64_t now_ns);

#endif
