/* SPDX-License-Identifier: MIT */
/*
 * Takes this node out of a cluster with shared addresses, for `lbctl leave` and for a stop.
 * leave_plan.h has the steps. The node goes on serving meanwhile: it only makes its probes fail,
 * and keepalived or BIRD move the addresses. The main thread does the work.
 *
 * A node without `cluster.addresses` has no struct lb_leave. NULL is fine unless a comment says
 * otherwise.
 */
#ifndef LB_SERVICE_LEAVE_H
#define LB_SERVICE_LEAVE_H

#include <jansson.h>

#include "service/leave_plan.h"

#define LB_LEAVE_TEXT_MAX 320

struct lb_leave;
struct lb_service;

/* --- any thread ------------------------------------------------------------------------------- */

struct lb_leave *lb_service_leave(const struct lb_service *s);
enum lb_leave_phase lb_leave_phase(struct lb_leave *l);
/* Notes that /sourcez was asked. */
void lb_leave_note_probe(struct lb_leave *l);

struct lb_leave_report {
	enum lb_leave_phase phase;
	enum lb_leave_wait wait;
	bool blocked;
	bool holds_sources;
	uint64_t since_ms;
	uint64_t cut_in_ms;           /* LB_DRAIN_OPEN, LB_DRAIN_NEVER: there is no deadline */
	uint64_t movable, bound;      /* flows, as in struct lb_leave_facts */
	uint64_t closed, cut;         /* flows so far: idle ones, and those at the deadline */
	char text[LB_LEAVE_TEXT_MAX]; /* a sentence on <wait> */
};
void lb_leave_report(struct lb_leave *l, struct lb_leave_report *ret);

/* --- the admin thread; <l> must not be NULL --------------------------------------------------- */

/*
 * Begins to leave, or changes the deadline. <deadline_ms> is as for lb_drain_begin(), but
 * LB_DRAIN_OPEN keeps an earlier one. Returns NULL, or why the node cannot leave.
 */
const char *lb_leave_begin(struct lb_leave *l, uint64_t deadline_ms);
/* Undoes that. Returns NULL, or why it is too late. */
const char *lb_leave_undo(struct lb_leave *l);

/* --- the main thread -------------------------------------------------------------------------- */

/* Sets s->leave if the node has shared addresses. Returns 0, or -errno after a message. */
int lb_leave_open(struct lb_service *s);
void lb_leave_close(struct lb_leave **l);

/* Returns a descriptor that is readable when lb_leave_look() has new work; or -1. */
int lb_leave_fd(const struct lb_leave *l);
/* Takes a step if one is due. Returns in how many ms to call this again; -1: never. */
int lb_leave_look(struct lb_leave *l);

/*
 * The daemon stops, and s->stop_ms is set. Returns whether it leaves first. Without an heir, the
 * usual drain does all that can be done.
 */
bool lb_leave_begin_stop(struct lb_leave *l);
/* Takes a step if one is due. Returns whether the stop has to wait for another one. */
bool lb_leave_holds_stop(struct lb_leave *l);
/* Whether the last step has found an heir, and flows that it may still take. */
bool lb_leave_has_hope(const struct lb_leave *l);
/* Ends all flows that no other node could continue. */
void lb_leave_end_bound(struct lb_leave *l);

/* What the next daemon has to know in a takeover. NULL: nothing. */
json_t *lb_leave_export(struct lb_leave *l);
void lb_leave_import(struct lb_leave *l, const json_t *told);

#endif
