/* SPDX-License-Identifier: MIT */
/* See handshake_row.h. */
#include "tcp/session/handshake_row.h"

#include <stddef.h>

void lb_handshake_row_init(struct lb_handshake_row *r)
{
	*r = (struct lb_handshake_row){0};
	lb_list_init(&r->half_done);
	lb_list_init(&r->numbered);
}

bool lb_handshake_row_is_empty(const struct lb_handshake_row *r)
{
	return lb_list_empty(&r->half_done) && lb_list_empty(&r->numbered);
}

/*
 * Begins to count anew when a new iteration has begun. An event loop does not sleep while a session
 * waits in the row, so all the time between two iterations was work.
 */
static void row_look_at_turn(struct lb_handshake_row *r, uint64_t turn_ns)
{
	uint64_t took_ns = turn_ns - r->turn_ns;

	if (!took_ns)
		return;
	r->others_ns =
		!lb_handshake_row_is_empty(r) && took_ns > r->spent_ns ? took_ns - r->spent_ns : 0;
	r->turn_ns = turn_ns;
	r->spent_ns = 0;
}

static bool row_has_time(const struct lb_handshake_row *r)
{
	return r->spent_ns < LB_HANDSHAKE_TURN_NS || r->spent_ns < r->others_ns;
}

bool lb_handshake_row_is_free(struct lb_handshake_row *r, uint64_t turn_ns)
{
	row_look_at_turn(r, turn_ns);
	return lb_handshake_row_is_empty(r) && row_has_time(r);
}

uint32_t lb_handshake_row_join(struct lb_handshake_row *r, struct lb_list *node)
{
	/* The overload is over, and the numbers that it has left behind are void. */
	if (lb_list_empty(&r->numbered))
		r->called = r->drawn;
	lb_list_append(&r->numbered, node);
	return ++r->drawn;
}

void lb_handshake_row_join_half_done(struct lb_handshake_row *r, struct lb_list *node)
{
	lb_list_append(&r->half_done, node);
}

/* Calls the next number. All lower ones have gone, so only the oldest session can have it. */
static struct lb_list *row_call(struct lb_handshake_row *r, lb_handshake_number_fn number_of)
{
	struct lb_list *oldest = r->numbered.next;

	r->firsts = 0;
	r->called++;
	if (number_of(oldest) == r->called || !(r->called % LB_HANDSHAKE_OLDEST_EVERY))
		return oldest;
	return r->numbered.prev;
}

struct lb_list *lb_handshake_row_next(struct lb_handshake_row *r, uint64_t turn_ns,
				      lb_handshake_number_fn number_of)
{
	struct lb_list *node = r->half_done.next;

	row_look_at_turn(r, turn_ns);
	if (lb_handshake_row_is_empty(r) || !row_has_time(r))
		return NULL;
	if (!lb_list_empty(&r->numbered) &&
	    (lb_list_empty(&r->half_done) || r->firsts++ == LB_HANDSHAKE_FIRSTS))
		node = row_call(r, number_of);
	lb_list_remove(node);
	return node;
}

void lb_handshake_row_stepped(struct lb_handshake_row *r, uint64_t turn_ns, uint64_t ns)
{
	row_look_at_turn(r, turn_ns);
	r->spent_ns += ns > LB_HANDSHAKE_STEP_MIN_NS ? ns : LB_HANDSHAKE_STEP_MIN_NS;
}
