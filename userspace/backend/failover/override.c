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

int lb_override_drain(struct lb_backends *b, const struct lb_target *t, uint64_t ms)
{
	int err = 0;

	for (uint32_t i = 0; i < t->count && !err; i++)
		if (lb_target_has(t, t->all[i]))
			err = lb_drain_begin(lb_backends_drains(b), t->rule, t->all[i], ms, false);
	if (!err)
		override_note(t, LB_BACKEND_DRAINS, true);
	return err;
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
