/* SPDX-License-Identifier: MIT */
/*
 * See trial.h. A datagram proves less than a segment: its receiver may send whether or not it has
 * heard anything. So datagrams never outweigh TCP, and a trial takes ever fewer if they mislead.
 */
#include "xdp/trial.h"

/* A network that loses a twentieth fails one trial in 8000. */
#define LOSSES   3u
#define ANSWERS  3u
#define SILENCES 4u /* on trial */
/* The last packet of an exchange has no answer, so one silence means nothing for an open pair. */
#define OPEN_SILENCES 2u
/* An open pair takes no samples for so long after one has arrived. */
#define REST_MS 100u
/* After lost acknowledgements, other samples have so long to arrive. */
#define DOUBT_MS 200u
/* The first pauses. Each is twice as long as the one before. */
#define PAUSE_MS          8000u
#define DATAGRAM_PAUSE_MS 1000u
#define PAUSE_MAX_MS      512000u
/* After a pair was open for so long, the pauses begin anew. */
#define SETTLED_MS 60000u
/* The clock of the programs may be so far behind. */
#define JIFFY_MS 10u

static uint64_t trial_next_pause_ms(uint8_t *pauses, uint64_t first_ms)
{
	uint64_t ms = first_ms << *pauses;

	*pauses += ms < PAUSE_MAX_MS;
	return ms;
}

static void trial_pause_datagrams(struct lb_xdp_trial *t, uint64_t now_ms)
{
	t->datagrams_ms = now_ms + trial_next_pause_ms(&t->datagram_pauses, DATAGRAM_PAUSE_MS);
	t->answers = t->silences = 0;
}

static void trial_enter(struct lb_xdp_trial *t, enum lb_xdp_phase phase, uint64_t now_ms)
{
	t->phase = phase;
	t->since_ms = t->until_ms = now_ms;
	t->doubt_ms = t->counted_ms = 0;
	t->losses = t->answers = t->silences = 0;
}

static void trial_doubt(struct lb_xdp_trial *t, enum lb_xdp_sample_result cause, uint64_t now_ms)
{
	if (now_ms - t->since_ms >= SETTLED_MS)
		t->pauses = t->datagram_pauses = t->refusals = 0;
	else if (t->by_datagrams)
		trial_pause_datagrams(t, now_ms);
	t->cause = cause;
	trial_enter(t, LB_XDP_TRYING, now_ms);
}

static void trial_fail(struct lb_xdp_trial *t, enum lb_xdp_sample_result cause, uint64_t now_ms)
{
	t->cause = cause;
	t->failed = true;
	trial_enter(t, LB_XDP_PAUSED, now_ms);
	t->until_ms = now_ms + trial_next_pause_ms(&t->pauses, PAUSE_MS);
}

/*
 * A driver may refuse the frames of some CPUs only: those without a transmit queue (mlx5e_xdp_xmit,
 * i40e_xdp_xmit). The other flows pass each trial, so refusals count beyond it.
 */
static void trial_refuse(struct lb_xdp_trial *t, uint64_t now_ms)
{
	trial_doubt(t, LB_XDP_REFUSED, now_ms);
	t->refusals += t->refusals < LOSSES;
	if (t->refusals == LOSSES)
		trial_fail(t, LB_XDP_REFUSED, now_ms);
}

/* Whether a sample was taken after the last bad one was counted. One outage counts once. */
static bool trial_counts(struct lb_xdp_trial *t, int32_t age_ms, uint64_t now_ms)
{
	if (now_ms == t->counted_ms || age_ms > (int64_t)(now_ms - t->counted_ms + JIFFY_MS))
		return false;
	t->counted_ms = now_ms;
	return true;
}

static void trial_note_open(struct lb_xdp_trial *t, enum lb_xdp_kind kind,
			    enum lb_xdp_sample_result result, int32_t age_ms, uint64_t now_ms)
{
	if (result == LB_XDP_ARRIVED) {
		t->silences = 0;
		t->until_ms = now_ms + REST_MS;
		if (kind != LB_XDP_DATAGRAM) {
			t->doubt_ms = 0;
			t->by_datagrams = false;
		}
	} else if (result == LB_XDP_REFUSED) {
		trial_refuse(t, now_ms);
	} else if (result == LB_XDP_OVERDUE ||
		   (result == LB_XDP_UNANSWERED && kind == LB_XDP_DATA)) {
		t->doubt_ms = now_ms;
	} else if (result == LB_XDP_LOST && !t->doubt_ms) {
		t->doubt_ms = now_ms + DOUBT_MS;
	} else if (result == LB_XDP_UNANSWERED && trial_counts(t, age_ms, now_ms)) {
		t->silences++;
	}
}

static void trial_note_trying(struct lb_xdp_trial *t, enum lb_xdp_kind kind,
			      enum lb_xdp_sample_result result, int32_t age_ms, uint64_t now_ms)
{
	bool datagram = kind == LB_XDP_DATAGRAM;

	if (result == LB_XDP_LOST || result == LB_XDP_REFUSED) {
		t->answers = 0;
		if (trial_counts(t, age_ms, now_ms) && (++t->losses >= LOSSES || t->failed))
			trial_fail(t, result, now_ms);
	} else if (result == LB_XDP_ARRIVED) {
		t->silences = 0;
		/* Datagrams cannot see what TCP has lost without a word from the driver. */
		if (datagram &&
		    (++t->answers < ANSWERS || (t->failed && t->cause == LB_XDP_LOST))) {
			if (t->answers == ANSWERS)
				trial_pause_datagrams(t, now_ms);
			return;
		}
		t->failed = false;
		t->by_datagrams = datagram;
		trial_enter(t, LB_XDP_OPEN, now_ms);
	} else if (result == LB_XDP_UNANSWERED && datagram && now_ms >= t->datagrams_ms &&
		   ++t->silences >= SILENCES) {
		trial_pause_datagrams(t, now_ms);
	}
}

void lb_xdp_trial_note(struct lb_xdp_trial *t, enum lb_xdp_kind kind,
		       enum lb_xdp_sample_result result, int32_t age_ms, uint64_t now_ms)
{
	if (t->phase == LB_XDP_OPEN)
		trial_note_open(t, kind, result, age_ms, now_ms);
	else if (t->phase == LB_XDP_TRYING)
		trial_note_trying(t, kind, result, age_ms, now_ms);
}

void lb_xdp_trial_advance(struct lb_xdp_trial *t, uint64_t now_ms)
{
	if (t->phase == LB_XDP_PAUSED && now_ms >= t->until_ms)
		trial_enter(t, LB_XDP_TRYING, now_ms);
	else if (t->phase == LB_XDP_OPEN &&
		 ((t->doubt_ms && now_ms >= t->doubt_ms) || t->silences >= OPEN_SILENCES))
		trial_doubt(t, LB_XDP_UNANSWERED, now_ms);
}

uint8_t lb_xdp_trial_slots(const struct lb_xdp_trial *t, enum lb_xdp_kind kind, uint64_t now_ms)
{
	if (t->phase == LB_XDP_OPEN)
		return LB_XDP_SLOTS;
	if (kind == LB_XDP_DATAGRAM && now_ms < t->datagrams_ms)
		return 0;
	return t->losses || t->failed ? 1 : LB_XDP_SLOTS;
}
