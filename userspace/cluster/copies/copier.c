/* SPDX-License-Identifier: MIT */
/* The copier as a whole: its time, the order of its work, and its report. See copier.h. */
#include <errno.h>
#include <sys/param.h>

#include "base/hash.h"
#include "cluster/copies/copier_state.h"

#define BUSY_MS 5
/* Runs come with each heartbeat, so a longer gap means that this process has not run. */
#define STALL_MS 750
/* While flows keep coming, the nodes forget their remembered owners at this interval. */
#define MOVED_MS 250
/* For so long two nodes may hold a source while it moves. */
#define CONTESTED_MS 2000
#define CROWDED_MS   3000

void copier_advance(struct lb_copier *c, int64_t now_ns)
{
	int64_t gap_ns = now_ns - c->now_ns;

	/* The peers' heartbeats of this time wait in the socket. */
	if (gap_ns > COPIER_MS(STALL_MS))
		copier_for_each_peer (i, c->reachable)
			c->peers[i].heard_ns += gap_ns;
	c->now_ns = MAX(c->now_ns, now_ns);
}

static void copier_tell_passing(struct lb_copier *c)
{
	if (c->moved_ns && (!c->jobs || c->now_ns - c->moved_ns >= COPIER_MS(MOVED_MS))) {
		c->moved_ns = 0;
		c->ops->flows_moved(c->arg);
	}
	/* Keys cannot be released one by one. */
	if (c->holds_ns && !c->held && c->now_ns >= c->holds_ns) {
		c->holds_ns = 0;
		c->ops->hold_none(c->arg);
	}
}

static void copier_begin_visit(struct lb_copier *c)
{
	if (!c->serves || c->is_halted || c->visits_done < c->visits_begun ||
	    c->visits_begun == c->visits_wanted)
		return;
	c->visits_begun++;
	c->ops->begin_visit(c->arg);
}

int64_t lb_copier_run(struct lb_copier *c, int64_t now_ns)
{
	copier_advance(c, now_ns);
	c->is_busy = false;
	copier_peers_tidy(c);
	copier_streams_read(c);
	copier_peers_plan(c);
	copier_sources_plan(c);
	if (c->now_ns >= c->review_ns) {
		c->review_ns = c->now_ns + COPIER_MS(LB_COPIER_REVIEW_MS);
		copier_owner_review(c);
	}
	copier_owner_begin_jobs(c);
	copier_sources_finish(c);
	copier_begin_visit(c);
	copier_tell_passing(c);
	if (c->has_new_heir && c->heir && c->heir_id) {
		c->has_new_heir = false;
		c->ops->heir_changed(c->arg);
	}
	copier_streams_write(c);
	return c->is_busy ? c->now_ns + COPIER_MS(BUSY_MS) : c->beat_ns;
}

bool lb_copier_is_quiet(const struct lb_copier *c)
{
	copier_for_each_peer (i, c->reachable)
		if (!copier_stream_is_quiet(c, &c->peers[i]))
			return false;
	return true;
}

/* --- this node -------------------------------------------------------------------------------- */

void lb_copier_serve(struct lb_copier *c, int64_t now_ns)
{
	copier_advance(c, now_ns);
	if (!c->serves)
		c->start_ns = c->now_ns;
	c->serves = true;
	c->search_visit = copier_want_visit(c);
}

void lb_copier_set_leaving(struct lb_copier *c, bool leaving)
{
	c->is_leaving = leaving || c->is_halted;
	if (leaving)
		c->leaving_visit = copier_want_visit(c);
	copier_peers_tell(c);
}

void lb_copier_halt(struct lb_copier *c)
{
	c->is_halted = c->is_leaving = true;
	copier_peers_tell(c);
}

void lb_copier_visited(struct lb_copier *c)
{
	c->visits_done = c->visits_begun;
}

/* --- the report ------------------------------------------------------------------------------- */

/* The position in the report of the first peer in <set>, or -1. */
static int copier_position(const struct lb_copier *c, uint32_t set)
{
	return set ? __builtin_popcount(c->used & ((1u << __builtin_ctz(set)) - 1)) : -1;
}

static void copier_report_peers(const struct lb_copier *c, struct lb_copies_report *ret)
{
	ret->peers_count = 0;
	copier_for_each_peer (i, c->used) {
		const struct copier_peer *p = &c->peers[i];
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

static void copier_report_sources(const struct lb_copier *c, struct lb_copies_report *ret)
{
	ret->sources_count = 0;
	lb_list_for_each (it, &c->sources) {
		const struct copier_source *s = lb_container_of(it, struct copier_source, node);
		struct lb_copies_source_report *to = &ret->sources[ret->sources_count];

		if (!s->floats)
			continue;
		ret->sources_count++;
		*to = (struct lb_copies_source_report){
			.state = s->state,
			.is_home = s->flags & LB_SOURCE_IS_HOME,
			.is_contested = s->contested_ns &&
					c->now_ns - s->contested_ns >= COPIER_MS(CONTESTED_MS),
			.holder = copier_position(c, s->holders & c->reachable),
			.home = copier_position(c, s->homes & c->reachable),
			.flows = s->flows,
			.inherited = s->inherited,
			.handed_over = s->handed_over,
		};
		memcpy(to->addr, s->item.key, sizeof(to->addr));
	}
}

void lb_copier_report(const struct lb_copier *c, struct lb_copies_report *ret)
{
	const struct copier_peer *heir = c->heir_id || c->flows ? c->heir : NULL;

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
	ret->is_crowded = c->crowded_ns && c->now_ns - c->crowded_ns < COPIER_MS(CROWDED_MS);
	ret->totals = c->totals;
	copier_report_peers(c, ret);
	copier_report_sources(c, ret);
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_copier_new(struct lb_copier **ret, const struct lb_copier_params *params, int64_t now_ns)
{
	LB_AUTO(lb_copier_free) struct lb_copier *c = calloc(1, sizeof(*c));
	int err;

	if (!c)
		return -ENOMEM;
	c->params = *params;
	c->ops = params->ops;
	c->arg = params->arg;
	c->now_ns = c->start_ns = c->beat_ns = c->review_ns = now_ns;
	c->random = params->seed;
	c->session = lb_random_next(&c->random);
	c->search_visit = copier_want_visit(c);
	lb_list_init(&c->sources);
	lb_list_init(&c->records);
	lb_list_init(&c->todo);
	err = lb_hash_table_init(&c->sources_by_addr) ?: lb_hash_table_init(&c->records_by_id);
	if (!err)
		*ret = LB_TAKE_PTR(c);
	return err;
}

static void copier_free_source(struct lb_hash_item *item)
{
	free(lb_container_of(item, struct copier_source, item));
}

void lb_copier_free(struct lb_copier **pc)
{
	struct lb_copier *c = LB_TAKE_PTR(*pc);

	if (!c)
		return;
	copier_records_fini(c);
	lb_hash_table_fini(&c->sources_by_addr, copier_free_source);
	copier_for_each_peer (i, c->used)
		copier_peer_fini(&c->peers[i]);
	free(c);
}
