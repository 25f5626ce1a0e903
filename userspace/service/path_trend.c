/* SPDX-License-Identifier: MIT */
/*
 * See path_trend.h. A look speaks for a reason when three quarters of its connections were off the
 * path, and for the path when half of them were on it. The gap keeps a mixed rule from flapping.
 */
#include "service/path_trend.h"

struct tally {
	uint64_t on, off;
	enum lb_why most; /* the most frequent reason among <off> */
};

static struct tally trend_count(const struct lb_path_trend *t, const struct lb_path_sample *sample)
{
	struct tally tally = {.on = sample->on_nat};

	for (enum lb_why why = LB_WHY_NONE + 1; why < LB_WHY_MAX_; why++) {
		uint64_t n = sample->off_nat[why];

		/* These two say nothing about the path of the next connections. */
		if (!n || why == LB_WHY_CHANGING || why == LB_WHY_NO_BACKEND)
			continue;
		/* Renewals show that nothing but the lease was in the way. */
		if (why == LB_WHY_LEASE && n <= sample->renewals) {
			tally.on += t->why == LB_WHY_LEASE ? 0 : n;
			continue;
		}
		if (!tally.off || n > sample->off_nat[tally.most])
			tally.most = why;
		tally.off += n;
	}
	return tally;
}

static void trend_restart(struct lb_path_trend *t, enum lb_why next)
{
	t->next = next;
	t->looks = t->connections = 0;
}

static void trend_vote(struct lb_path_trend *t, enum lb_why why, uint64_t connections)
{
	if (why != t->next)
		trend_restart(t, why);
	t->looks++;
	t->connections += connections;
	if (t->looks >= LB_PATH_TREND_LOOKS && t->connections >= LB_PATH_TREND_CONNECTIONS)
		t->why = why;
	if (t->why == why)
		t->unconfirmed = 0;
}

void lb_path_trend_add(struct lb_path_trend *t, const struct lb_path_sample *sample)
{
	const struct tally tally = trend_count(t, sample);
	uint64_t all = tally.on + tally.off;

	if (t->why == LB_WHY_LEASE && ++t->unconfirmed > LB_PATH_TREND_LEASE_LOOKS)
		*t = (struct lb_path_trend){};
	/* A burst after a pause finds no lease either, so only looks without a pause count. */
	if (!all && t->next != LB_WHY_LEASE)
		return;
	if (all && tally.off >= 3 * tally.on)
		trend_vote(t, tally.most, all);
	else if (all && tally.on >= tally.off)
		trend_vote(t, LB_WHY_NONE, all);
	else
		trend_restart(t, t->why);
}
