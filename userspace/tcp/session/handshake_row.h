/* SPDX-License-Identifier: MIT */
/*
 * Decides which sessions may make a step of a TLS handshake. A step costs a hundred times as much
 * as relaying a message. So an event-loop iteration makes only a few steps, or as many as take no
 * longer than all other work took in the iteration before. The remaining sessions wait in a row,
 * and established flows go on in between.
 *
 * So neither starves the other: each gets half of an overloaded worker. The session that came first
 * goes first, however many wait behind it.
 *
 * Each worker has one row, which only its thread uses.
 */
#ifndef LB_TCP_SESSION_HANDSHAKE_ROW_H
#define LB_TCP_SESSION_HANDSHAKE_ROW_H

#include <stdbool.h>
#include <stdint.h>

#include "base/list.h"
#include "loop/loop.h"

#define LB_HANDSHAKE_STEPS 8 /* allowed in every event-loop iteration */

struct lb_handshake_row {
	struct lb_list waiting; /* nodes of the owner, oldest first */
	struct lb_task serve;   /* the owner's task: queued while <waiting> has nodes */
	/* When the last iteration with a step, or a request for one, began. */
	uint64_t turn_ns;
	/* Duration of the iteration before that, without steps; 0: no session waited. */
	uint64_t others_ns;
	uint64_t spent_ns; /* time that steps took in the iteration of <turn_ns> */
	uint32_t steps;
};

void lb_handshake_row_init(struct lb_handshake_row *r);
/*
 * Whether a new session may make a step at once, in the iteration that began at <turn_ns>. If not,
 * the owner appends the session to <waiting>.
 */
bool lb_handshake_row_is_free(struct lb_handshake_row *r, uint64_t turn_ns);
/*
 * Takes the session that has waited longest out of the row. Returns NULL when none waits, or when
 * the iteration that began at <turn_ns> has no time for more steps.
 */
struct lb_list *lb_handshake_row_next(struct lb_handshake_row *r, uint64_t turn_ns);
/*
 * Notes a step that took <ns> in the iteration that began at <turn_ns>, also of a session that did
 * not have to wait.
 */
void lb_handshake_row_stepped(struct lb_handshake_row *r, uint64_t turn_ns, uint64_t ns);

#endif
