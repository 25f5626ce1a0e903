/* SPDX-License-Identifier: MIT */
/* See reset.h. */
#include "tcp/table/reset.h"

#include <stdlib.h>

#include <lb/catch_up.h>

#include "base/cleanup.h"
#include "tcp/table/check/keepalive.h"
#include "tcp/table/entries.h"

#define PAUSE_MS 2000u
#define REPEATS  2u
/* Further flows get one try. */
#define QUEUE_MAX 4096u
/* Flows in one event-loop iteration. Each takes some 300 microseconds. */
#define SLICE 8u

struct lb_stale_reset {
	struct lb_graft g;
	uint64_t due_ms;
	uint8_t legs, repeats;
};

static void reset_queue(struct lb_stale_resets *r, struct lb_stale_reset flow)
{
	if (!r->queue)
		r->queue = calloc(QUEUE_MAX, sizeof(*r->queue));
	if (!r->queue || r->count == QUEUE_MAX)
		return;
	flow.due_ms = lb_loop_now_ms(r->loop) + PAUSE_MS;
	r->queue[(r->first + r->count++) % QUEUE_MAX] = flow;
	if (!r->timer.armed)
		lb_timer_start(r->loop, &r->timer, PAUSE_MS);
}

/* Leaves out the legs whose addresses have a new flow by now. */
static void reset_repeat(struct lb_stale_resets *r, struct lb_stale_reset flow)
{
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_tuple tuple;
		uint32_t index;

		lb_graft_tuple(&flow.g, i, &tuple);
		if (!lb_graft_table_find(r->table, &tuple, &index))
			flow.legs &= (uint8_t) ~(1u << i);
	}
	lb_graft_reset_legs(&flow.g, flow.legs);
	if (++flow.repeats < REPEATS)
		reset_queue(r, flow);
}

static void reset_on_timer(struct lb_timer *t)
{
	struct lb_stale_resets *r = lb_container_of(t, struct lb_stale_resets, timer);
	uint64_t now_ms = lb_loop_now_ms(r->loop), due_ms;

	for (unsigned int n = 0; n < SLICE && r->count && r->queue[r->first].due_ms <= now_ms;
	     n++) {
		const struct lb_stale_reset *flow = &r->queue[r->first];

		r->first = (r->first + 1) % QUEUE_MAX;
		r->count--;
		reset_repeat(r, *flow);
	}
	if (!r->count) {
		lb_stale_resets_stop(r);
		return;
	}
	due_ms = r->queue[r->first].due_ms;
	lb_timer_start(r->loop, t, due_ms > now_ms ? due_ms - now_ms : 1);
}

void lb_stale_resets_prepare(const struct lb_graft *g)
{
	for (unsigned int i = 0; i < 2 && lb_graft_is_stale(g); i++)
		(void)lb_graft_prompt_peer(g, i);
}

void lb_stale_resets_send(struct lb_stale_resets *r, const struct lb_graft *g, unsigned int legs)
{
	lb_graft_reset_legs(g, legs);
	if (lb_graft_is_stale(g))
		reset_queue(r, (struct lb_stale_reset){.g = *g, .legs = (uint8_t)legs});
}

void lb_stale_resets_init(struct lb_stale_resets *r, struct lb_graft_table *table,
			  struct lb_loop *loop)
{
	r->table = table;
	r->loop = loop;
	lb_timer_init(&r->timer, reset_on_timer);
}

void lb_stale_resets_stop(struct lb_stale_resets *r)
{
	lb_timer_stop(r->loop, &r->timer);
	free(LB_TAKE_PTR(r->queue));
	r->first = r->count = 0;
}
