/* SPDX-License-Identifier: MIT */
/*
 * See table.h. The table has more parts: end.c notices and logs the end of a flow, sweep.c visits
 * each flow once a second, store.c serves other visits, and adopt.c takes over the flows of another
 * daemon. copy.c and inherit.c let flows move between the nodes of a cluster, and return.c gives
 * them sockets again.
 *
 * The flow table must never touch an entry that a session still owns. In lb_graft_owner, such an
 * entry is not <counted>.
 */
#include "tcp/table/table.h"

#include <errno.h>
#include <stdlib.h>

#include <lb/graft.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "tcp/table/away.h"
#include "tcp/table/conntrack.h"
#include "tcp/table/events.h"
#include "tcp/table/handle.h"
#include "tcp/table/limits.h"
#include "tcp/table/record.h"

void lb_flow_table_count_bytes(struct lb_flow_table *ft, uint32_t entry)
{
	lb_graft_count_bytes(ft->opts.account, table_owner_of(ft, entry), table_note_of(ft, entry),
			     table_entry_of(ft, entry));
}

const struct lb_rule *lb_flow_table_find_rule(const struct lb_flow_table *ft,
					      struct lb_rule_clues clues)
{
	return lb_rule_find(ft->opts.rules, ft->opts.rules_count, &clues);
}

void lb_flow_table_cut_one(struct lb_flow_table *ft, uint32_t entry, enum lb_reason reason)
{
	if (lb_graft_has_ended(table_entry_of(ft, entry)))
		lb_flow_table_log_now(ft, entry);
	else
		lb_flow_table_end(ft, entry, reason);
}

uint32_t lb_flow_table_entries(const struct lb_flow_table *ft)
{
	return lb_graft_table_entries(ft->grafts->table);
}

void lb_flow_table_set_source(struct lb_flow_table *ft, struct lb_flow_source *source)
{
	ft->opts.source = source;
	lb_grafts_wake(ft->grafts);
}

bool lb_flow_table_has_flows(const struct lb_flow_table *ft)
{
	return __atomic_load_n(&ft->grafts->kept, __ATOMIC_RELAXED) ||
	       (ft->opts.source && ft->opts.source->has_flows(ft->opts.source));
}

uint32_t lb_flow_table_next(struct lb_flow_table *ft, uint32_t from, uint32_t to)
{
	const struct lb_shard shard = ft->opts.shard;

	for (uint32_t i = lb_shard_from(shard, from); i < to; i = lb_shard_next(shard, i)) {
		table_ask_source(ft, i, 0);
		if (table_is_kept(ft, i) && table_is_living(table_entry_of(ft, i)))
			return i;
	}
	return to;
}

static void table_unwatch(struct lb_flow_table *ft)
{
	lb_flow_table_stop_sweep(ft);
	lb_flow_table_stop_ends(ft);
	lb_flow_table_stop_returns(ft);
	lb_readmit_stop(ft);
}

static int table_watch(struct lb_flow_table *ft)
{
	lb_flow_table_start_ends(ft);
	return lb_flow_table_start_sweep(ft);
}

/* --- from one daemon to the next -------------------------------------------------------------- */

static void table_hand_over_entry(struct lb_flow_table *ft, uint32_t entry,
				  struct lb_graft_holds *holds)
{
	struct lb_graft_owner *owner = table_owner_of(ft, entry);
	struct lb_flow_away flow = {};

	flow.ports = LB_TAKE_PTR(owner->ports);
	flow.failed_tries = LB_TAKE_PTR(owner->failed_tries);
	flow.sni = lb_grafts_take_sni(ft->grafts, entry);
	if (table_is_kept(ft, entry)) {
		lb_graft_conntrack_hand_over(table_entry_of(ft, entry), holds);
		lb_flow_table_count_bytes(ft, entry);
		lb_account_open(ft->opts.account, owner->rule, -1);
		flow.slots = lb_flow_table_release_away(ft, entry);
	}
	lb_flows_away_keep(ft->grafts->away, entry, flow);
}

void lb_flow_table_hand_over(struct lb_flow_table *ft)
{
	struct lb_graft_holds holds = {.count = 0};

	table_unwatch(ft);
	table_for_each (i, ft) {
		const struct lb_graft_owner *owner = table_owner_of(ft, i);

		/* A flow that lingers is not counted any more, but still has its port. */
		if (owner->counted || owner->ports)
			table_hand_over_entry(ft, i, &holds);
	}
	lb_graft_conntrack_flush(&holds);
	if (table_is_first(ft))
		lb_flows_away_watch(ft->grafts->away);
	ft->ended_count = 0;
	ft->lent = true;
}

void lb_flow_table_take_back(struct lb_flow_table *ft)
{
	ft->lent = false;
	lb_flow_table_adopt_again(ft);
	lb_flows_away_return(ft->grafts->away, ft->opts.shard);
	/* If this fails for lack of memory, the ends of these flows go unnoticed until the next
	 * start. */
	(void)table_watch(ft);
}

/* --- birth and death -------------------------------------------------------------------------- */

/* Makes what the tables of all shards share. 0 or -errno. */
static int table_make_shared(struct lb_flow_table *ft)
{
	struct lb_grafts *g = ft->grafts;

	if (ft->opts.shared || lb_graft_table_has_other_users(g->table)) {
		g->foreign = calloc(lb_graft_table_entries(g->table), sizeof(*g->foreign));
		if (!g->foreign)
			return -ENOMEM;
	}
	return lb_flow_events_new(&g->events, g->table, ft->opts.shard.count)
		       ?: lb_flows_away_new(&g->away, g, ft->loop);
}

static void table_free_shared(struct lb_grafts *g)
{
	lb_flows_away_free(&g->away);
	lb_flow_events_free(&g->events);
	free(LB_TAKE_PTR(g->foreign));
}

int lb_flow_table_new(struct lb_flow_table **ret, const struct lb_flow_table_opts *opts)
{
	LB_AUTO(lb_flow_table_free) struct lb_flow_table *ft = calloc(1, sizeof(*ft));
	int err;

	if (!ft)
		return -ENOMEM;
	ft->opts = *opts;
	ft->store =
		(struct lb_flow_store){.ops = &lb_flow_table_store_ops, .account = opts->account};
	ft->grafts = opts->grafts;
	ft->loop = opts->account->loop;
	err = table_is_first(ft) ? table_make_shared(ft) : 0;
	if (err)
		return err;
	lb_flow_table_init_ends(ft);
	lb_flow_table_init_sweep(ft);
	lb_flow_table_init_returns(ft);
	ft->change = 1;
	ft->foreign = ft->grafts->foreign;
	ft->awaits_older = !opts->shared && ft->foreign;
	/* A small table may leave a shard without any entry. */
	ft->ended_size = lb_shard_below(opts->shard, lb_flow_table_entries(ft)) + 1;
	ft->ended = calloc(ft->ended_size, sizeof(*ft->ended));
	ft->early = calloc(ft->ended_size, sizeof(*ft->early));
	ft->copies.flows = calloc(ft->ended_size, sizeof(*ft->copies.flows));
	ft->returns.queue = calloc(ft->ended_size, sizeof(*ft->returns.queue));
	if (!ft->ended || !ft->early || !ft->copies.flows || !ft->returns.queue ||
	    lb_readmit_init(ft) ||
	    lb_flow_checks_init(&ft->checks, ft, ft->grafts, opts->shard, ft->loop))
		return -ENOMEM;
	err = table_watch(ft);
	if (err)
		return err;
	lb_flow_table_adopt_all(ft);
	*ret = LB_TAKE_PTR(ft);
	return 0;
}

void lb_flow_table_free(struct lb_flow_table **table)
{
	struct lb_flow_table *ft = *table;

	if (!ft)
		return;
	*table = NULL;
	table_unwatch(ft);
	if (table_is_first(ft))
		table_free_shared(ft->grafts);
	lb_flow_checks_fini(&ft->checks);
	free(ft->returns.queue);
	lb_readmit_fini(ft);
	free(ft->copies.flows);
	free(ft->early);
	free(ft->ended);
	free(ft);
}

uint32_t lb_flow_table_adopted(const struct lb_flow_table *ft)
{
	return ft->adopted;
}
