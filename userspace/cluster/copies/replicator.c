/* SPDX-License-Identifier: MIT */
/* The replicator as a whole: its time, the order of its work, and its report. See replicator.h. */
#include <errno.h>
#include <sys/param.h>

#include "base/hash.h"
#include "cluster/copies/replicator_state.h"

#define BUSY_MS 5
/* Runs come with each heartbeat, so a longer gap means that this process has not run. */
#define STALL_MS 750
/* While flows keep coming, the nodes forget their remembered owners at this interval. */
#define MOVED_MS 250
/* For so long two nodes may hold a source while it moves. */
#define CONTESTED_MS 2000
#define CROWDED_MS   3000

void replicator_advance(struct lb_replicator *c, int64_t now_ns)
{
	int64_t gap_ns = now_ns - c->now_ns;

	/* The peers' heartbeats of this time wait in the socket. */
	if (gap_ns > REPLICATOR_MS(STALL_MS))
		replicator_for_each_peer (i, c->reachable)
			c->peers[i].heard_ns += gap_ns;
	c->now_ns = MAX(c->now_ns, now_ns);
}

static void replicator_tell_passing(struct lb_replicator *c)
{
	if (c->moved_ns && (!c->jobs || c->now_ns - c->moved_ns >= REPLICATOR_MS(MOVED_MS))) {
		c->moved_ns = 0;
		c->ops->flows_moved(c->arg);
	}
	/* Keys cannot be released one by one. */
	if (c->holds_ns && !c->held && c->now_ns >= c->holds_ns) {
		c->holds_ns = 0;
		c->ops->hold_none(c->arg);
	}
}

static void replicator_begin_visit(struct lb_replicator *c)
{
	if (!c->serves || c->is_halted || c->visits_done < c->visits_begun ||
	    c->visits_begun == c->visits_wanted)
		return;
	c->visits_begun++;
	c->ops->begin_visit(c->arg);
}

int64_t lb_replicator_run(struct lb_replicator *c, int64_t now_ns)
{
	replicator_advance(c, now_ns);
	c->is_busy = false;
	replicator_peers_tidy(c);
	replicator_streams_read(c);
	replicator_peers_plan(c);
	replicator_sources_plan(c);
	if (c->now_ns >= c->review_ns) {
		c->review_ns = c->now_ns + REPLICATOR_MS(LB_REPLICATOR_REVIEW_MS);
		replicator_owner_review(c);
	}
	replicator_owner_begin_jobs(c);
	replicator_sources_finish(c);
	replicator_begin_visit(c);
	replicator_tell_passing(c);
	if (c->has_new_heir && c->heir && c->heir_id) {
		c->has_new_heir = false;
		c->ops->heir_changed(c->arg);
	}
	replicator_streams_write(c);
	return c->is_busy ? c->now_ns + REPLICATOR_MS(BUSY_MS) : c->beat_ns;
}

bool lb_replicator_is_quiet(const struct lb_replicator *c)
{
	replicator_for_each_peer (i, c->reachable)
		if (!replicator_stream_is_quiet(c, &c->peers[i]))
			return false;
	return true;
}

/* --- this node -------------------------------------------------------------------------------- */

void lb_replicator_serve(struct lb_replicator *c, int64_t now_ns)
{
	replicator_advance(c, now_ns);
	if (!c->serves)
		c->start_ns = c->now_ns;
	c->serves = true;
	c->search_visit = replicator_want_visit(c);
}

void lb_replicator_set_leaving(struct lb_replicator *c, bool leaving)
{
	c->is_leaving = leaving || c->is_halted;
	if (leaving)
		c->leaving_visit = replicator_want_visit(c);
	replicator_peers_tell(c);
}

void lb_replicator_halt(struct lb_replicator *c)
{
	c->is_halted = c->is_leaving = true;
	replicator_peers_tell(c);
}

void lb_replicator_visited(struct lb_replicator *c)
{
	c->visits_done = c->visits_begun;
}

/* --- the report ------------------------------------------------------------------------------- */

/* The position in the report of the first peer in <set>, or -1. */
static int replicator_position(const struct lb_replicator *c, uint32_t set)
{
	return set ? __builtin_popcount(c->used & ((1u << __builtin_ctz(set)) - 1)) : -1;
}

static void replicator_report_peers(const struct lb_replicator *c, struct lb_copies_report *ret)
{
	ret->peers_count = 0;
	replicator_for_each_peer (i, c->used) {
		const struct replicator_peer *p = &c->peers[i];
		struct lb_copies_peer_report *to = &ret->peers[ret->peers_count++];

		*to = (struct lb_copies_peer_report){
			.id = p->id,
			.is_member = p->is_member,
			.takes_part = p->session,
			.reachable = c->reachable & p->bit,
			.leaving = p->is_leaving,
			.kept = p->kept,
		};
		memcpy(to->name, p->name, sizeof(to->name));
	}
}

static void replicator_report_sources(const struct lb_replicator *c, struct lb_copies_report *ret)
{
	ret->sources_count = 0;
	lb_list_for_each (it, &c->sources) {
		const struct replicator_source *s =
			lb_container_of(it, struct replicator_source, node);
		struct lb_copies_source_report *to = &ret->sources[ret->sources_count];

		if (!s->floats)
			continue;
		ret->sources_count++;
		*to = (struct lb_copies_source_report){
			.state = s->state,
			.is_home = s->flags & LB_SOURCE_IS_HOME,
			.is_contested = s->contested_ns &&
					c->now_ns - s->contested_ns >= REPLICATOR_MS(CONTESTED_MS),
			.holder = replicator_position(c, s->holders & c->reachable),
			.home = replicator_position(c, s->homes & c->reachable),
			.flows = s->flows,
			.inherited = s->inherited,
			.handed_over = s->handed_over,
		};
		memcpy(to->addr, s->item.key, sizeof(to->addr));
	}
}

void lb_replicator_report(const struct lb_replicator *c, struct lb_copies_report *ret)
{
	const struct replicator_peer *heir = c->heir_id || c->flows ? c->heir : NULL;

	memset(ret, 0, offsetof(struct lb_copies_report, peers));
	memcpy(ret->heir, c->heir_name, sizeof(ret->heir));
	if (heir)
		memcpy(ret->effective_heir, heir->name, sizeof(ret->effective_heir));
	ret->is_own_heir = c->heir_id == c->params.id;
	ret->flows = c->flows;
	ret->acknowledged = heir ? heir->acked : 0;
	ret->waiting = c->flows - (heir ? heir->sent : 0);
	ret->kept = c->kept;
	ret->kept_sockets = c->counts[RECORD_COPY] - c->kept;
	ret->records = c->records_by_id.count;
	ret->sticky = c->sticky;
	ret->may_hold = c->has_caught_up || c->params.takeover;
	ret->leaving = c->is_leaving;
	ret->settled = c->is_leaving && c->visits_done >= c->leaving_visit &&
		       (heir ? heir->flushed_visit >= c->leaving_visit : !c->flows);
	ret->is_crowded = c->crowded_ns && c->now_ns - c->crowded_ns < REPLICATOR_MS(CROWDED_MS);
	ret->totals = c->totals;
	replicator_report_peers(c, ret);
	replicator_report_sources(c, ret);
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_replicator_new(struct lb_replicator **ret, const struct lb_replicator_params *params,
		      int64_t now_ns)
{
	LB_AUTO(lb_replicator_free) struct lb_replicator *c = calloc(1, sizeof(*c));
	int err;

	if (!c)
		return -ENOMEM;
	c->params = *params;
	c->ops = params->ops;
	c->arg = params->arg;
	c->now_ns = c->start_ns = c->beat_ns = c->review_ns = now_ns;
	c->random = params->seed;
	c->session = lb_random_next(&c->random);
	c->search_visit = replicator_want_visit(c);
	lb_list_init(&c->sources);
	lb_list_init(&c->records);
	lb_list_init(&c->todo);
	err = lb_hash_table_init(&c->sources_by_addr) ?: lb_hash_table_init(&c->records_by_id);
	if (!err)
		*ret = LB_TAKE_PTR(c);
	return err;
}

static void replicator_free_source(struct lb_hash_item *item)
{
	free(lb_container_of(item, struct replicator_source, item));
}

void lb_replicator_free(struct lb_replicator **pc)
{
	struct lb_replicator *c = LB_TAKE_PTR(*pc);

	if (!c)
		return;
	replicator_records_fini(c);
	lb_hash_table_fini(&c->sources_by_addr, replicator_free_source);
	replicator_for_each_peer (i, c->used)
		replicator_peer_fini(&c->peers[i]);
	free(c);
}
