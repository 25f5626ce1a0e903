/* SPDX-License-Identifier: MIT */
/* See standby.h. A change that leaves the same backends serving must not cost a connection. */
#include "backend/failover/standby.h"

#include "backend/balance/sticky.h"
#include "base/log.h"
#include "base/plural.h"
#include "tcp/session/env.h"

struct lb_select *lb_standby_hold_for_outage(const struct lb_rule *rule, const struct lb_backend *b)
{
	if (!lb_sticky_joins_all(&rule->config->sticky) && !lb_select_is_decisive(rule->select, b))
		return NULL;
	return lb_select_hold(rule->select);
}

struct lb_select *lb_standby_hold_for_return(const struct lb_rule *rule, const struct lb_backend *b)
{
	if (rule->config->on_up != LB_ON_UP_RESET_BACKUPS ||
	    !lb_select_is_decisive(rule->select, b))
		return NULL;
	return lb_select_hold(rule->select);
}

struct lb_select *lb_standby_hold_for_reorder(const struct lb_rule *rule)
{
	if (rule->config->on_up != LB_ON_UP_RESET_BACKUPS ||
	    rule->config->backups != LB_BACKUPS_FIRST)
		return NULL;
	return lb_select_hold(rule->select);
}

static void standby_reset(struct lb_resets *resets, const struct lb_rule *rule,
			  struct lb_backend *b)
{
	uint64_t flows = lb_backend_active(b);
	char name[LB_BACKEND_NAME_MAX];

	if (!flows)
		return;
	lb_info("rule %s: %s of backup %s %s reset: another backend is up", rule->config->name,
		LB_COUNTED(flows, "connection"), lb_backend_describe(b, name),
		lb_plural(flows, "is", "are"));
	/* Include flows that still connect: they would stay on the backup as long as the others. */
	lb_resets_cut(resets, b, true, LB_REASON_PRIMARY_UP);
}

/*
 * Resets the connections of all backups behind the tier that serves. With `backups: first`, those
 * that have left the set count as the last ones. A backup that is the serving server under another
 * name keeps its connections.
 */
static void standby_relieve(struct lb_resets *resets, const struct lb_rule *rule,
			    const struct lb_select_serving *serving)
{
	struct lb_backend **set = NULL, **left = NULL;
	uint32_t count = 0, left_count = 0;

	if (lb_pool_snapshot(rule->pool, &set, &count) ||
	    (rule->config->backups == LB_BACKUPS_FIRST &&
	     lb_pool_snapshot_left(rule->pool, &left, &left_count)))
		lb_warn("rule %s: out of memory: the connections of backups continue",
			rule->config->name);
	for (uint32_t i = 0; i < count + left_count; i++) {
		struct lb_backend *b = i < count ? set[i] : left[i - count];
		bool is_behind = i < count ? b->tier > serving->tier : b->backup;

		if (is_behind && !lb_addr_equal(&b->addr, &serving->addr))
			standby_reset(resets, rule, b);
	}
	lb_pool_snapshot_free(&left, left_count);
	lb_pool_snapshot_free(&set, count);
}

void lb_standby_came_up(struct lb_resets *resets, const struct lb_rule *rule,
			const struct lb_backend *b)
{
	struct lb_select_serving serving;

	if (rule->config->on_up != LB_ON_UP_RESET_BACKUPS || !lb_select_is_serving(rule->select, b))
		return;
	serving = lb_select_serving(rule->select);
	standby_relieve(resets, rule, &serving);
}

/*
 * A backup may have connections with good reason while an earlier tier serves: that tier was full,
 * or it failed these clients in a rule without health checks. So only a change of who serves
 * counts. With `backups: first` and health checks neither reason exists.
 */
static bool standby_is_due(const struct lb_rule_config *config,
			   const struct lb_select_serving *before,
			   const struct lb_select_serving *now)
{
	if (config->backups != LB_BACKUPS_FIRST)
		return now->tier < before->tier;
	return config->health_check.enabled || now->id != before->id || now->tier != before->tier;
}

void lb_standby_reordered(struct lb_resets *resets, const struct lb_rule *rule,
			  const struct lb_select_serving *before)
{
	struct lb_select_serving now;

	if (rule->config->on_up != LB_ON_UP_RESET_BACKUPS)
		return;
	now = lb_select_serving(rule->select);
	if (now.tier != LB_SELECT_NO_TIER && standby_is_due(rule->config, before, &now))
		standby_relieve(resets, rule, &now);
}

void lb_standby_adopted(struct lb_resets *resets, const struct lb_rule *rule)
{
	struct lb_select_serving now;

	if (rule->config->backups != LB_BACKUPS_FIRST)
		return;
	now = lb_select_serving(rule->select);
	lb_standby_reordered(resets, rule, &now);
}
