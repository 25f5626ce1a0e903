/* SPDX-License-Identifier: MIT */
/* See history.h. */
#include "backend/check/history.h"

#include <sys/param.h>

#define MODEST_ONCE_MS 30000u
#define MODEST_MIN_MS  (15 * 60 * 1000ull)
#define MODEST_MAX_MS  (24 * 3600 * 1000ull)

struct lb_check_manner lb_check_history_manner(const struct lb_check_history *h, bool may_hold,
					       uint64_t now_ms)
{
	return (struct lb_check_manner){
		.modest = now_ms < h->denials.until_ms,
		.proven = h->proven,
		.overran = h->overran,
		.holds = may_hold && now_ms < h->hold.until_ms,
	};
}

static void history_note_denial(struct lb_check_history *h, bool denied, uint64_t now_ms)
{
	uint64_t ms;

	if (!h->denials.until_ms)
		h->denials.since_ms = now_ms;
	ms = MIN(MAX(now_ms - h->denials.since_ms, MODEST_MIN_MS), MODEST_MAX_MS);
	h->denials.until_ms = denied ? now_ms + (h->proven ? MODEST_ONCE_MS : ms) : 0;
	h->proven = !denied;
}

static void history_note_hold(struct lb_check_history *h, uint64_t hang_up,
			      enum lb_probe_result result, const char *cause, uint64_t now_ms)
{
	if (!h->hold.hang_up)
		h->hold.since_ms = now_ms;
	h->hold.hang_up = hang_up;
	h->hold.until_ms =
		hang_up ? now_ms + MIN(now_ms - h->hold.since_ms, LB_HANG_UP_WATCH_MS) : 0;
	h->hold.result = result;
	if (hang_up)
		snprintf(h->hold.cause, sizeof(h->hold.cause), "%s", cause);
}

enum lb_probe_result lb_check_history_note(struct lb_check_history *h, const struct lb_probe *p,
					   enum lb_probe_result result, const char **cause,
					   uint64_t now_ms)
{
	const struct lb_answer *a = &p->answer;

	if (a->manner.holds && result == LB_PROBE_GOOD) {
		*cause = h->hold.cause;
		return h->hold.result;
	}
	h->sound = result == LB_PROBE_GOOD;
	h->overran = !h->sound && (h->overran || lb_probe_has_overrun(p));
	if (h->sound && !a->manner.modest)
		history_note_denial(h, a->denied, now_ms);
	history_note_hold(h, h->sound ? 0 : p->left, result, *cause, now_ms);
	return result;
}
