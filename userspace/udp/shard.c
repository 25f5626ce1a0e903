/* SPDX-License-Identifier: MIT */
/* See shard.h. */
#include "udp/shard.h"

#include <sys/param.h>

#include "udp/lane.h"
#include "udp/offload/offload.h"
#include "udp/turn.h"

void lb_udp_flush(struct lb_udp *u)
{
	lb_udp_wake_others(u);
	lb_udp_io_flush(u->io);
	lb_udp_lanes_release(u);
	lb_udp_inbox_tidy(u);
	lb_udp_offload_after_sending(u);
}

static void shard_on_flush(struct lb_task *t)
{
	lb_udp_flush(lb_container_of(t, struct lb_udp, flush));
}

void lb_udp_flush_soon(struct lb_udp *u)
{
	if (!u->flush.queued)
		lb_loop_defer(u->loop, &u->flush, shard_on_flush);
}

/* --- barriers --------------------------------------------------------------------------------- */

/* A message passes each shard once at most. */
void lb_udp_settle(struct lb_udp *home)
{
	for (bool again = true; again;) {
		again = false;
		lb_udp_for_each_shard (s, home) {
			lb_udp_inbox_run(s);
			lb_udp_inbox_run_answers(s);
			lb_udp_flush(s);
		}
		lb_udp_for_each_shard (s, home)
			again |= !lb_udp_inbox_is_empty(s);
	}
}

static void shard_do_nothing(struct lb_task *t)
{
}

/* At the end of an iteration, no fetched event points to a listener that the home may take. */
static void shard_wait(struct lb_task *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, barrier);

	pthread_barrier_wait(&u->common->meeting);
	pthread_barrier_wait(&u->common->meeting);
	/* The loop must look at the clock before it sleeps. */
	lb_loop_again(u->loop, t, shard_do_nothing);
}

static void shard_on_barrier(void *arg)
{
	struct lb_udp *u = arg;

	lb_loop_defer(u->loop, &u->barrier, shard_wait);
}

struct lb_udp *lb_udp_barrier_begin(struct lb_udp *home)
{
	struct lb_udp_common *c = home ? home->common : NULL;
	struct lb_loop_call calls[LB_UDP_SHARDS_MAX];

	if (!c || c->barrier_depth++)
		return home;
	c->others_wait = c->others_run;
	if (c->others_wait) {
		for (uint32_t i = 0; i < home->index; i++)
			lb_loop_call_begin(c->shards[i]->loop, &calls[i], shard_on_barrier,
					   c->shards[i]);
		pthread_barrier_wait(&c->meeting);
		for (uint32_t i = 0; i < home->index; i++)
			lb_loop_call_wait(&calls[i]);
	}
	c->in_barrier = true;
	lb_udp_settle(home);
	lb_udp_turns_recall(home);
	return home;
}

void lb_udp_barrier_end(struct lb_udp **home)
{
	struct lb_udp_common *c = *home ? (*home)->common : NULL;

	if (!c || --c->barrier_depth)
		return;
	lb_udp_settle(*home);
	c->in_barrier = false;
	if (c->others_wait)
		pthread_barrier_wait(&c->meeting);
}

void lb_udp_move_home(struct lb_udp_entry *e)
{
	struct lb_udp *from = e->udp, *home = from->home;
	uint64_t now_ms = lb_loop_now_ms(home->loop), due_ms = e->timer.due_ms;
	bool is_open = e->is_open;

	if (from == home)
		return;
	lb_timer_stop(from->loop, &e->timer);
	if (is_open)
		lb_udp_unwatch(e);
	e->udp = home;
	lb_udp_set_keeper(home, lb_udp_number(e), home);
	if (!is_open) {
		lb_timer_start(home->loop, &e->timer, due_ms - MIN(due_ms, now_ms));
		return;
	}
	lb_account_open(home->opts.account, e->rule, 1);
	lb_account_open(from->opts.account, e->rule, -1);
	e->opening[0] = e->opening[1] = false;
	e->renew_ms = e->tracked_ns = 0;
	lb_udp_watch(e);
}

static uint64_t shard_begin_ns(const struct lb_list *node)
{
	return lb_udp_flow_of(lb_container_of(node, struct lb_udp_entry, node))->begin_ns;
}

void lb_udp_visit_by_age(struct lb_udp *home, void (*fn)(struct lb_udp_entry *e, void *arg),
			 void *arg)
{
	struct lb_list *next[LB_UDP_SHARDS_MAX] = {0};
	uint64_t left[LB_UDP_SHARDS_MAX] = {0};

	lb_udp_for_each_shard (s, home) {
		next[s->index] = s->open.next;
		left[s->index] = s->open_count;
	}
	for (;;) {
		struct lb_list *oldest = NULL;
		uint32_t at = 0;

		for (uint32_t i = 0; i <= home->index; i++) {
			if (left[i] &&
			    (!oldest || shard_begin_ns(next[i]) < shard_begin_ns(oldest))) {
				oldest = next[i];
				at = i;
			}
		}
		if (!oldest)
			return;
		next[at] = oldest->next;
		left[at]--;
		fn(lb_container_of(oldest, struct lb_udp_entry, node), arg);
	}
}
