/* SPDX-License-Identifier: MIT */
/*
 * Decides from the results of its samples whether a pair of interfaces is used. Pure.
 *
 *	         a sample arrives                 three are lost
 *	OPEN <---------------------- TRYING ----------------------> PAUSED
 *	     ---------------------->        <----------------------
 *	       none arrives any more           ever longer pauses
 *
 * A dead peer looks like vanished frames. So an open pair that is in doubt only goes back on trial,
 * where TC forwards the flows. The pair has failed only if TC then delivers what XDP did not, or if
 * a driver keeps refusing frames.
 */
#ifndef LB_XDP_TRIAL_H
#define LB_XDP_TRIAL_H

#include <stdbool.h>
#include <stdint.h>

#include "xdp/sample_result.h"

enum lb_xdp_phase { LB_XDP_TRYING, LB_XDP_OPEN, LB_XDP_PAUSED };

/* All zero: the first trial begins. */
struct lb_xdp_trial {
	enum lb_xdp_phase phase;
	/* why the pair is not open; LB_XDP_AWAITED: it never was */
	enum lb_xdp_sample_result cause;
	bool failed;       /* until it is open again */
	bool by_datagrams; /* they have opened it */
	uint8_t losses;    /* on trial */
	uint8_t answers;   /* on trial: datagrams that have arrived */
	uint8_t silences;  /* samples in a row that were not answered */
	uint8_t refusals;  /* how often one has closed the pair, since it was open for long */
	uint8_t pauses, datagram_pauses;
	uint64_t since_ms;     /* when <phase> began */
	uint64_t until_ms;     /* OPEN: when the watch goes on. PAUSED: when the trial does */
	uint64_t doubt_ms;     /* OPEN: when it goes on trial, unless TCP arrives; 0: never */
	uint64_t counted_ms;   /* when <losses> last grew, or the <silences> of an open pair */
	uint64_t datagrams_ms; /* when a trial may take datagrams again */
};

/* Takes the result of a sample that is <age_ms> old. */
void lb_xdp_trial_note(struct lb_xdp_trial *t, enum lb_xdp_kind kind,
		       enum lb_xdp_sample_result result, int32_t age_ms, uint64_t now_ms);
/* Does what is due. Call it after the results of the moment. */
void lb_xdp_trial_advance(struct lb_xdp_trial *t, uint64_t now_ms);

/* How many samples of <kind> may be awaited at once. */
uint8_t lb_xdp_trial_slots(const struct lb_xdp_trial *t, enum lb_xdp_kind kind, uint64_t now_ms);

static inline bool lb_xdp_trial_watches(const struct lb_xdp_trial *t, uint64_t now_ms)
{
	return t->phase == LB_XDP_OPEN && now_ms >= t->until_ms;
}

#endif
