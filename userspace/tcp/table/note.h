/* SPDX-License-Identifier: MIT */
/*
 * The daemon's side of lb/catch_up.h: it makes an entry stale, and reads the entry's note. Where a
 * function takes a const note, that is NULL for a flow without one. For the thread that has the
 * entry.
 */
#ifndef LB_TCP_TABLE_NOTE_H
#define LB_TCP_TABLE_NOTE_H

#include <lb/catch_up.h>

#include "tcp/table/entries.h"

/* lb_graft_leg.data_ns of data from before this host's boot is at most this. */
#define LB_GRAFT_BEFORE_BOOT_NS 2u

/* Returns the note of the flow in <entry>, or NULL. */
struct lb_graft_note *lb_graft_note_of(struct lb_grafts *grafts, uint32_t entry);
/* Gives the flow of <entry> an empty note, unless it has one. Returns the note. */
struct lb_graft_note *lb_graft_note_make(struct lb_grafts *grafts, uint32_t entry);
/* Finds the note that another daemon has left for the flow of <entry>, if there is one. */
void lb_graft_note_adopt(struct lb_grafts *grafts, uint32_t entry);

/*
 * Makes the entry stale. Until lb_graft_stale_end(), the caller may set the numbers of its streams.
 */
void lb_graft_stale_begin(struct lb_graft *g, struct lb_graft_note *note, uint64_t now_ns);
void lb_graft_stale_end(struct lb_graft *g, struct lb_graft_note *note);

/* Sets LB_HEARD_ELSEWHERE if the entry is stale. The backend's next packet clears it. */
void lb_graft_miss_backend(const struct lb_graft *g, struct lb_graft_note *note);

/* Whether the last byte that is counted for leg <leg> may have been its peer's FIN. */
bool lb_graft_may_hide_fin(const struct lb_graft *g, const struct lb_graft_note *note,
			   unsigned int leg);
/* Notes that it may, between lb_graft_stale_begin() and lb_graft_stale_end(). */
void lb_graft_suspect_fin(const struct lb_graft *g, struct lb_graft_note *note, unsigned int leg);
/*
 * If a peer has reset a stale flow, the other one may have ignored that for its old number. Returns
 * the bit of that peer's leg if it has not been heard, and else 0. Once it is, the peer that has
 * gone answers it with the exact reset.
 */
unsigned int lb_graft_unheard_survivor(const struct lb_graft *g, const struct lb_graft_note *note);
/* Corrects the bytes and the outcome of a flow that has ended, by what its note says. */
void lb_graft_note_settle(struct lb_graft *g, struct lb_graft_note *note);

/* The flow's id, which stays the same when another node inherits the flow. */
uint64_t lb_graft_id(const struct lb_graft *g, const struct lb_graft_note *note);
/*
 * How long before <at_ns> the flow was accepted, and when it last had data. An inherited flow may
 * be older than this host's clock. Its entry then has times just after the boot.
 */
uint64_t lb_graft_age_ns(const struct lb_graft *g, const struct lb_graft_note *note,
			 uint64_t at_ns);
uint64_t lb_graft_idle_ns(const struct lb_graft_note *note, uint64_t data_ns, uint64_t at_ns);
/* lb_graft_first_byte() for such a flow. */
bool lb_graft_answer_us(const struct lb_graft *g, const struct lb_graft_note *note, uint64_t *us);

#endif
