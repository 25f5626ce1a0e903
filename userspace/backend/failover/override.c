/* SPDX-License-Identifier: MIT */
/* See override.h. Each change is also noted in the entry, for addresses that are resolved later. */
#include "backend/failover/override.h"

#include "backend/failover/absent.h"
#include "backend/failover/drain.h"
#include "backend/failover/health.h"
#include "backend/failover/rebalance.h"
#include "backend/failover/standby.h"

static void override_review(const struct lb_target *t)
{
	for (uint32_t i = 0; i < t->count; i++)
		if (lb_target_has(t, t->all[i]))
			lb_absent_review(t->all[i]);
}

static void override_note(const struct lb_target *t, uint8_t bit, bool on)
{
	if (t->entry)
		t->entry->out = (uint8_t)(on ? t->entry->out | bit : t->entry->out & ~bit);
	override_review(t);
}

bool lb_target_is(const struct lb_target *t, uint8_t bit, bool on)
{
	for (uint32_t i = 0; i < t->count; i++)
		if (lb_target_has(t, t->all[i]) && !!(t->all[i]->out & bit) != on)
			return false;
	return t->one || !!(t->entry->out & bit) == on;
}

static bool override_has_terms(const struct lb_drain_terms *terms)
{
	return terms->deadline_ms != LB_DRAIN_OPEN || terms->idle_ms;
}

/*
 * Whether <terms> hold beside `drain: true` in the file. If the file drains <b> only later, it wins
 * over a deadline. Terms without a deadline may lift that of the file from a drain that <runs>.
 */
static bool override_outlasts_file(const struct lb_rule *rule, const struct lb_backend *b,
				   const struct lb_drain_terms *terms, bool runs)
{
	if (lb_drain_terms_rule_idle(terms))
		return true;
	return b->config->drain &&
	       (terms->deadline_ms != LB_DRAIN_OPEN ||
		(runs && lb_drain_terms_of_file(rule).deadline_ms != LB_DRAIN_OPEN));
}

static int override_drain_one(struct lb_drains *d, const struct lb_rule *rule, struct lb_backend *b,
			      struct lb_drain_terms terms, bool keeps)
{
	struct lb_drain_report was;
	bool runs = lb_drain_report(d, b, &was);
	int err;

	if (runs && keeps && !override_has_terms(&terms)) {
		lb_drain_note_wait(d, b, terms.wait_ms);
		return 0;
	}
	/* A deadline that has passed still lets idle flows close. */
	if (runs && keeps && terms.deadline_ms == LB_DRAIN_OPEN)
		terms.deadline_ms = was.terms.deadline_ms ?: 1;
	if (runs && keeps && !terms.idle_ms)
		terms.idle_ms = was.terms.idle_ms;
	err = lb_drain_begin(d, rule, b, terms, false);
	lb_drain_note_ordered(b, override_outlasts_file(rule, b, &terms, runs));
	return err;
}

static int override_drain(struct lb_backends *b, const struct lb_target *t,
			  struct lb_drain_terms terms, bool keeps)
{
	int err = 0;

	for (uint32_t i = 0; i < t->count && !err; i++)
		if (lb_target_has(t, t->all[i]))
			err = override_drain_one(lb_backends_drains(b), t->rule, t->all[i], terms,
						 keeps);
	if (!err)
		override_note(t, LB_BACKEND_DRAINS, true);
	return err;
}

int lb_override_drain(struct lb_backends *b, const struct lb_target *t, struct lb_drain_terms terms)
{
	return override_drain(b, t, terms, false);
}

int lb_override_keep_draining(struct lb_backends *b, const struct lb_target *t,
			      struct lb_drain_terms terms)
{
	if (override_has_terms(&terms) || !lb_target_is(t, LB_BACKEND_DRAINS, true))
		return override_drain(b, t, terms, true);
	lb_override_await(b, t, terms.wait_ms);
	return 0;
}

void lb_override_await(struct lb_backends *b, const struct lb_target *t, uint64_t wait_ms)
{
	for (uint32_t i = 0; i < t->count && wait_ms; i++)
		if (lb_target_has(t, t->all[i]))
			lb_drain_note_wait(lb_backends_drains(b), t->all[i], wait_ms);
}

/* `remove --wait` also drains the addresses that the host name of <t> has lost. */
static void override_undrain_lost(struct lb_backends *b, const struct lb_target *t)
{
	struct lb_target lost = {.rule = t->rule};

	(void)lb_pool_snapshot_left(t->rule->pool, &lost.all, &lost.count);
	for (uint32_t i = 0; i < lost.count; i++) {
		lost.one = lost.all[i];
		if (lost.one->entry == t->entry && lb_backend_is_absent(lost.one))
			(void)lb_override_undrain(b, &lost);
	}
	lb_pool_snapshot_free(&lost.all, lost.count);
}

bool lb_override_undrain(struct lb_backends *b, const struct lb_target *t)
{
	bool was_out = t->entry && t->entry->out & LB_BACKEND_OVERRIDDEN, any = false;

	for (uint32_t i = 0; i < t->count; i++) {
		struct lb_select *held;

		if (!lb_target_has(t, t->all[i]))
			continue;
		held = lb_standby_hold_for_return(t->rule, t->all[i]);
		if (lb_drain_end(lb_backends_drains(b), t->rule, t->all[i])) {
			any = true;
			lb_backends_came_up(b, t->rule, t->all[i]);
		} else if (t->all[i]->out & LB_BACKEND_DRAINS) {
			/* It has left the pool, so its drain has ended with its last flow. */
			any = true;
			lb_select_mark_only(t->rule->select, t->all[i], LB_BACKEND_DRAINS, false);
		}
		lb_select_resume(held);
	}
	override_note(t, LB_BACKEND_DRAINS, false);
	if (was_out)
		override_undrain_lost(b, t);
	return any;
}

bool lb_override_disable(struct lb_backends *b, const struct lb_target *t, bool on)
{
	bool any = false;

	for (uint32_t i = 0; i < t->count; i++) {
		struct lb_backend *one = t->all[i];
		struct lb_select *held;

		if (!lb_target_has(t, one) || !!(one->out & LB_BACKEND_DISABLED) == on)
			continue;
		any = true;
		held = on ? NULL : lb_standby_hold_for_return(t->rule, one);
		lb_select_mark_only(t->rule->select, one, LB_BACKEND_DISABLED, on);
		lb_rebalance_now(t->rule);
		if (!on)
			lb_backends_came_up(b, t->rule, one);
		lb_select_resume(held);
	}
	override_note(t, LB_BACKEND_DISABLED, on);
	return any;
}

uint32_t lb_override_weigh(const struct lb_target *t, uint32_t weight)
{
	uint32_t before = t->entry ? t->entry->whole_weight / LB_WEIGHT_UNIT : 0;

	for (uint32_t i = 0; i < t->count; i++) {
		struct lb_backend *b = t->all[i];

		if (!lb_target_has(t, b))
			continue;
		before = b->whole_weight / b->part / LB_WEIGHT_UNIT;
		b->whole_weight = lb_backend_whole_weight(b, weight * LB_WEIGHT_UNIT);
		lb_health_reweigh(t->rule, b);
	}
	if (t->entry)
		t->entry->whole_weight = weight * LB_WEIGHT_UNIT;
	override_review(t);
	return before;
}
