/* SPDX-License-Identifier: MIT */
/* See handshake_row.h. */
#include "tcp/session/handshake_row.h"

#include <stddef.h>

void lb_handshake_row_init(struct lb_handshake_row *r)
{
	*r = (struct lb_handshake_row){0};
	lb_list_init(&r->waiting);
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
		!lb_list_empty(&r->waiting) && took_ns > r->spent_ns ? took_ns - r->spent_ns : 0;
	r->turn_ns = turn_ns;
	r->spent_ns = 0;
	r->steps = 0;
}

static bool row_has_time(const struct lb_handshake_row *r)
{
	return r->steps < LB_HANDSHAKE_STEPS || r->spent_ns < r->others_ns;
}

bool lb_handshake_row_is_free(struct lb_handshake_row *r, uint64_t turn_ns)
{
	row_look_at_turn(r, turn_ns);
	return lb_list_empty(&r->waiting) && row_has_time(r);
}

struct lb_list *lb_handshake_row_next(struct lb_handshake_row *r, uint64_t turn_ns)
{
	struct lb_list *first = r->waiting.next;

	row_look_at_turn(r, turn_ns);
	if (lb_list_empty(&r->waiting) || !row_has_time(r))
		return NULL;
	lb_list_remove(first);
	return first;
}

void lb_handshake_row_stepped(struct lb_handshake_row *r, uint64_t turn_ns, uint64_t ns)
{
	row_look_at_turn(r, turn_ns);
	r->steps++;
	r->spent_ns += ns;
}
