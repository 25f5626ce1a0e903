/* SPDX-License-Identifier: MIT */
/*
 * Decides which sessions may make a step of a TLS handshake. A step costs a hundred times as much
 * as relaying a message. So an event-loop iteration spends only a short time on steps, or as long
 * as all other work took in the iteration before. The remaining sessions wait in a row, and
 * established flows go on in between. So each kind of work gets half of an overloaded worker.
 *
 * Handshakes that are half done go first. The others draw numbers, which are called in order. As
 * long as no session leaves the row, that is the order of arrival. In overload clients give up, and
 * the oldest ones that remain are about to do so. Therefore the turn of a session that has left
 * goes to the newest one. No session is served later than its own number, whatever the others do.
 *
 * Each worker has one row, which only its thread uses.
 */
#ifndef LB_TCP_SESSION_HANDSHAKE_ROW_H
#define LB_TCP_SESSION_HANDSHAKE_ROW_H

#include <stdbool.h>
#include <stdint.h>

#include "base/list.h"
#include "loop/loop.h"

/* Steps may begin until they have taken this long, in every event-loop iteration. */
#define LB_HANDSHAKE_TURN_NS 2000000u
/* A step counts for at least this long, also if the clock is too coarse to show it. */
#define LB_HANDSHAKE_STEP_MIN_NS 10000u
/* So many half-done ones may go first at a time: peers that send single bytes never run out. */
#define LB_HANDSHAKE_FIRSTS 8u
/* One in so many numbers goes to the oldest session in any case, so that patience pays. */
#define LB_HANDSHAKE_OLDEST_EVERY 8u

/* Returns the number that <node> has drawn, which the owner keeps. */
typedef uint32_t (*lb_handshake_number_fn)(const struct lb_list *node);

/* A session leaves the row with lb_list_remove(). */
struct lb_handshake_row {
	struct lb_list half_done, numbered; /* nodes of the owner, oldest first */
	uint32_t drawn, called;             /* the last numbers; they wrap around */
	uint32_t firsts;                    /* half-done ones served since the last call */
	struct lb_task serve;               /* the owner's task: queued while a session waits */
	/* When the last iteration with a step, or a request for one, began. */
	uint64_t turn_ns;
	/* Duration of the iteration before that, without steps; 0: no session waited. */
	uint64_t others_ns;
	uint64_t spent_ns; /* time that steps took in the iteration of <turn_ns> */
};

void lb_handshake_row_init(struct lb_handshake_row *r);
bool lb_handshake_row_is_empty(const struct lb_handshake_row *r);
/*
 * Whether a new session may make a step at once, in the iteration that began at <turn_ns>. If not,
 * the owner lets it join the row.
 */
bool lb_handshake_row_is_free(struct lb_handshake_row *r, uint64_t turn_ns);
/* Appends a session that has to wait, and returns its number. */
uint32_t lb_handshake_row_join(struct lb_handshake_row *r, struct lb_list *node);
/* Appends one whose peer has been sent a part of the handshake. */
void lb_handshake_row_join_half_done(struct lb_handshake_row *r, struct lb_list *node);
/*
 * Takes the session whose turn it is out of the row. Returns NULL when none waits, or when the
 * iteration that began at <turn_ns> has no time for more steps.
 */
struct lb_list *lb_handshake_row_next(struct lb_handshake_row *r, uint64_t turn_ns,
				      lb_handshake_number_fn number_of);
/*
 * Notes a step that took <ns> in the iteration that began at <turn_ns>, also of a session that did
 * not have to wait.
 */
void lb_handshake_row_stepped(struct lb_handshake_row *r, uint64_t turn_ns, uint64_t ns);

#endif
