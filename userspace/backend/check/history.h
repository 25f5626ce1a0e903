/* SPDX-License-Identifier: MIT */
/*
 * What the checks of a backend have learnt about it, so that the next ones do it no harm.
 *
 * DENIALS. Servers count what they deny, and some never forget. So checks are modest (answer.h)
 * after a denial: for as long as the denials have lasted, but for 15 minutes at least and a day at
 * most. A check that had been let in gets one more try after 30 s.
 *
 * HOLDS. A server may keep a slot for a check that has timed out, whatever the check does. While it
 * has not closed that connection, further checks only connect, and repeat the last result. But a
 * stuck connection must not hide a recovery for long. So a hold lasts no longer than the row of
 * timeouts before it, and two minutes at most.
 *
 * This file knows no descriptor and no clock. The owner's thread only.
 */
#ifndef LB_BACKEND_CHECK_HISTORY_H
#define LB_BACKEND_CHECK_HISTORY_H

#include "backend/check/probe.h"

/* All zero: no check has ended yet. */
struct lb_check_history {
	bool sound;           /* the last check has passed, and was not impaired */
	bool proven, overran; /* see lb_check_manner */
	struct {
		uint64_t since_ms; /* of the first one in a row */
		uint64_t until_ms; /* checks are modest until then; 0: the last one was let in */
	} denials;
	struct {
		uint64_t since_ms, until_ms; /* like those of the denials */
		uint64_t hang_up;            /* its number (hang_up.h); 0: no check is left over */
		enum lb_probe_result result;
		char cause[LB_ANSWER_CAUSE_BYTES];
	} hold;
};

/* Returns the manner of the next check. <may_hold>: the server has kept the last connection. */
struct lb_check_manner lb_check_history_manner(const struct lb_check_history *h, bool may_hold,
					       uint64_t now_ms);
/*
 * Notes how the check <p> has ended, unless it was skipped. Returns the result that counts, and may
 * point *cause into <h>.
 */
enum lb_probe_result lb_check_history_note(struct lb_check_history *h, const struct lb_probe *p,
					   enum lb_probe_result result, const char **cause,
					   uint64_t now_ms);

#endif
