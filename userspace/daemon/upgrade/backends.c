/* SPDX-License-Identifier: MIT */
/*
 * Carries what is known of backends, and what lbctl has changed, to the next daemon. Rules and
 * backends are found by name, and backends also by address. A weight or drain that lbctl has
 * changed counts only if the files of both daemons say the same about it. Main thread; waits for
 * the thread that watches the backends.
 */
#include "backend/failover/backends.h"
#include "backend/failover/drain.h"
#include "backend/failover/health.h"
#include "backend/failover/override_list.h"
#include "backend/failover/rebalance.h"
#include "base/log.h"
#include "base/server_addr.h"
#include "daemon/upgrade/state.h"

/*
 * Beside the entries of a rule, this key lists the draining backends that have flows. It serves for
 * those that are not in the pool of the next daemon. No entry has such a name.
 */
#define DRAINING "(draining)"

struct work {
	struct lb_backends *backends;
	json_t *all;
	void (*fn)(struct work *w, struct lb_rule *rule, json_t *entries);
	bool older; /* the previous daemon sends no `changes`, so its overrides are only here */
};

/* --- out -------------------------------------------------------------------------------------- */

static json_t *takeover_backends_write_backend(struct work *w, const struct lb_backend *b)
{
	struct lb_health_known known = lb_health_known(b);
	struct lb_drain_report drain;
	json_t *j = json_pack("{s:b,s:b,s:I,s:i,s:I,s:b}", "asked", known.asked, "up", known.up,
			      "ejected_ms", (json_int_t)known.ejected_ms, "ejected_times",
			      (int)known.ejected_times, "slow_ms", (json_int_t)known.slow_ms,
			      "disabled", b->out & LB_BACKEND_DISABLED ? 1 : 0);

	if (known.paused)
		json_object_set_new(j, "paused", json_true());
	if (known.awaited)
		json_object_set_new(j, "awaited", json_true());
	if (known.role)
		json_object_set_new(j, "role", json_integer(known.role));
	if (!lb_drain_report(lb_backends_drains(w->backends), b, &drain))
		return j;
	json_object_set_new(j, "drain_ms",
			    drain.cut_in_ms == LB_DRAIN_NEVER
				    ? json_null()
				    : json_integer((json_int_t)drain.cut_in_ms));
	json_object_set_new(j, "drain_closes_idle",
			    json_boolean(drain.terms.deadline_ms != LB_DRAIN_NEVER));
	/* -1 stands for LB_DRAIN_NEVER. */
	json_object_set_new(j, "drain_idle_ms", json_integer((json_int_t)drain.terms.idle_ms));
	json_object_set_new(j, "drain_wait_ms", json_integer((json_int_t)drain.terms.wait_ms));
	return j;
}

/* Writes what the configuration file says of the entry, and its state now. */
static json_t *takeover_backends_write_entry(const struct lb_pool_entry *e)
{
	return json_pack("{s:i,s:b,s:i,s:i,s:{}}", "file_weight", (int)e->config.weight,
			 "file_drain", e->config.drain, "weight", (int)e->whole_weight, "out",
			 (int)e->out & (LB_BACKEND_DRAINS | LB_BACKEND_DISABLED), "at");
}

static void takeover_backends_write_draining(struct work *w, struct lb_backend **all,
					     uint32_t count, json_t *list)
{
	char addr[LB_ADDR_STR_MAX];

	for (uint32_t i = 0; i < count; i++) {
		json_t *j;

		if (!all[i]->drain || !lb_backend_active(all[i]))
			continue;
		j = takeover_backends_write_backend(w, all[i]);
		json_object_set_new(j, "name", json_string(all[i]->config->addr));
		json_object_set_new(j, "addr",
				    json_string(lb_server_addr_format(&all[i]->addr, addr)));
		json_array_append_new(list, j);
	}
}

static void takeover_backends_write_rule(struct work *w, struct lb_rule *rule, json_t *entries)
{
	struct lb_backend **all = NULL;
	uint32_t count = 0;

	if (lb_pool_snapshot(rule->pool, &all, &count))
		return;
	for (uint32_t i = 0; i < count; i++) {
		const char *name = all[i]->config->addr;
		json_t *entry = json_object_get(entries, name);
		char addr[LB_ADDR_STR_MAX];

		if (!entry) {
			entry = takeover_backends_write_entry(all[i]->entry);
			json_object_set_new(entries, name, entry);
		}
		json_object_set_new(json_object_get(entry, "at"),
				    lb_server_addr_format(&all[i]->addr, addr),
				    takeover_backends_write_backend(w, all[i]));
	}
	json_object_set_new(entries, DRAINING, json_array());
	takeover_backends_write_draining(w, all, count, json_object_get(entries, DRAINING));
	lb_pool_snapshot_free(&all, count);
	if (lb_pool_snapshot_left(rule->pool, &all, &count))
		return;
	takeover_backends_write_draining(w, all, count, json_object_get(entries, DRAINING));
	lb_pool_snapshot_free(&all, count);
}

/* --- in --------------------------------------------------------------------------------------- */

static bool takeover_backends_is_true(const json_t *j, const char *key)
{
	return json_is_true(json_object_get(j, key));
}

static void takeover_backends_read_weight(const struct lb_rule *rule, struct lb_backend *b,
					  const json_t *entry)
{
	uint64_t weight = lb_parcel_number_at(entry, "weight");

	if (lb_parcel_number_at(entry, "file_weight") != b->config->weight || !weight ||
	    weight > LB_WEIGHT_UNIT * 256u ||
	    lb_backend_whole_weight(b, (uint32_t)weight) == b->whole_weight)
		return;
	b->entry->whole_weight = (uint32_t)weight;
	b->whole_weight = lb_backend_whole_weight(b, b->entry->whole_weight);
	lb_health_reweigh(rule, b);
}

static uint64_t takeover_backends_drain_ms(const json_t *at)
{
	if (json_is_integer(json_object_get(at, "drain_ms")))
		return lb_parcel_number_at(at, "drain_ms");
	return takeover_backends_is_true(at, "drain_closes_idle") ? LB_DRAIN_OPEN : LB_DRAIN_NEVER;
}

static struct lb_drain_terms takeover_backends_terms(const json_t *at)
{
	return (struct lb_drain_terms){
		.deadline_ms = takeover_backends_drain_ms(at),
		.idle_ms = (uint64_t)json_integer_value(json_object_get(at, "drain_idle_ms")),
		.wait_ms = lb_parcel_number_at(at, "drain_wait_ms"),
	};
}

/* Continues the drain <at> if its backend is not in the pool. */
static void takeover_backends_read_removed(struct work *w, const struct lb_rule *rule,
					   const json_t *at)
{
	const char *name = json_string_value(json_object_get(at, "name"));
	const char *text = json_string_value(json_object_get(at, "addr"));
	struct lb_backend *b;
	struct lb_addr addr;

	if (!name || !text || lb_server_addr_parse(text, &addr))
		return;
	b = lb_pool_adopt(rule->pool, rule->config, name, &addr);
	if (b && b->out & LB_BACKEND_LEFT &&
	    !lb_drain_begin(lb_backends_drains(w->backends), rule, b, takeover_backends_terms(at),
			    true))
		lb_drain_await(b);
	lb_pool_put(&b);
}

/* A drain keeps its deadline, even if the file asks for it, so that it is no override. */
static void takeover_backends_read_drain(struct work *w, const struct lb_rule *rule,
					 struct lb_backend *b, const json_t *entry,
					 const json_t *at)
{
	const json_t *ms = json_object_get(at, "drain_ms");
	struct lb_drains *drains = lb_backends_drains(w->backends);

	if (takeover_backends_is_true(entry, "file_drain") != b->config->drain)
		return;
	if (!ms && lb_drain_end(drains, rule, b) && w->older)
		b->entry->out &= (uint8_t)~LB_BACKEND_DRAINS;
	if (!ms)
		return;
	(void)lb_drain_begin(drains, rule, b, takeover_backends_terms(at), true);
	if (w->older && lb_parcel_number_at(entry, "out") & LB_BACKEND_DRAINS)
		b->entry->out |= LB_BACKEND_DRAINS;
}

static void takeover_backends_read_disabled(const struct lb_rule *rule, struct lb_backend *b,
					    const json_t *entry, const json_t *at)
{
	if (lb_parcel_number_at(entry, "out") & LB_BACKEND_DISABLED)
		b->entry->out |= LB_BACKEND_DISABLED;
	if (!takeover_backends_is_true(at, "disabled") || b->out & LB_BACKEND_DISABLED)
		return;
	if (lb_select_mark(rule->select, b, LB_BACKEND_DISABLED, true))
		lb_warn("rule %s: could not rebalance the weights: no memory", rule->config->name);
}

static void takeover_backends_read_backend(struct work *w, const struct lb_rule *rule,
					   struct lb_backend *b, const json_t *entry)
{
	char addr[LB_ADDR_STR_MAX];
	const json_t *at = json_object_get(json_object_get(entry, "at"),
					   lb_server_addr_format(&b->addr, addr));
	const struct lb_health_known known = {
		.asked = takeover_backends_is_true(at, "asked"),
		.up = takeover_backends_is_true(at, "up"),
		.paused = takeover_backends_is_true(at, "paused"),
		.awaited = takeover_backends_is_true(at, "awaited"),
		.role = (uint32_t)lb_parcel_number_at(at, "role"),
		.ejected_ms = lb_parcel_number_at(at, "ejected_ms"),
		.ejected_times = (uint32_t)lb_parcel_number_at(at, "ejected_times"),
		.slow_ms = lb_parcel_number_at(at, "slow_ms"),
	};

	if (w->older)
		takeover_backends_read_weight(rule, b, entry);
	if (!at)
		return;
	takeover_backends_read_drain(w, rule, b, entry, at);
	if (w->older)
		takeover_backends_read_disabled(rule, b, entry, at);
	lb_health_restore(b, &known);
}

static void takeover_backends_read_rule(struct work *w, struct lb_rule *rule, json_t *entries)
{
	const json_t *draining = json_object_get(entries, DRAINING);
	struct lb_backend **all = NULL;
	uint32_t count = 0;

	if (lb_pool_snapshot(rule->pool, &all, &count))
		return;
	for (uint32_t i = 0; i < count; i++)
		takeover_backends_read_backend(w, rule, all[i],
					       json_object_get(entries, all[i]->config->addr));
	lb_pool_snapshot_free(&all, count);
	for (size_t i = 0; i < json_array_size(draining); i++)
		takeover_backends_read_removed(w, rule, json_array_get(draining, i));
	/* The first client is to get the backend that the previous daemon would have given it. */
	lb_rebalance_now(rule);
}

/* --- both directions -------------------------------------------------------------------------- */

static void takeover_backends_do_all(void *arg)
{
	struct work *w = arg;
	char name[LB_TAKEOVER_FULL_NAME_MAX];
	struct lb_rule *rules;
	size_t count = lb_backends_rules(w->backends, &rules);

	for (size_t i = 0; i < count; i++) {
		json_t *entries;

		if (!lb_backends_is_served(w->backends, i))
			continue;
		if (w->fn == takeover_backends_write_rule)
			json_object_set_new(w->all, lb_takeover_full_name(&rules[i], name),
					    json_object());
		else
			lb_takeover_former_name(&rules[i], name);
		entries = json_object_get(w->all, name);
		if (entries)
			w->fn(w, &rules[i], entries);
	}
}

static int takeover_backends_save(struct lb_service *s, const struct lb_parcel *p)
{
	struct work w = {s->backends, json_object(), takeover_backends_write_rule};

	if (w.all)
		lb_backends_call(s->backends, takeover_backends_do_all, &w);
	return lb_parcel_put(p, "watched", w.all);
}

static int takeover_backends_restore(struct lb_service *s, const struct lb_parcel *p)
{
	const json_t *overrides = json_object_get(json_object_get(p->json, "changes"), "overrides");
	struct work w = {s->backends, json_object_get(p->json, "watched"),
			 takeover_backends_read_rule, !lb_overrides_are_sound(overrides)};

	lb_backends_call(s->backends, takeover_backends_do_all, &w);
	return 0;
}

const struct lb_part lb_part_backends = {
	.occasions = LB_AT_COMMIT,
	.save = takeover_backends_save,
	.restore = takeover_backends_restore,
};
