/* SPDX-License-Identifier: MIT */
/*
 * See override_list.h. Only the watching thread changes pools, so it reads them without the lock.
 */
#include "backend/failover/override_list.h"

#include <errno.h>
#include <string.h>

#include "backend/failover/absent.h"
#include "backend/failover/drain.h"
#include "backend/failover/dropped.h"
#include "backend/failover/override.h"
#include "backend/failover/rebalance.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/server_addr.h"

#define WEIGHT_MAX 256

/* A call that runs in the watching thread. */
struct call {
	struct lb_backends *backends;
	json_t *list;
	const char *rule;
	bool all;
	int err;
};

bool lb_rule_name_is_within(const char *name, const char *rule)
{
	size_t length = rule ? strlen(rule) : 0;

	return !rule || (!strncmp(name, rule, length) && (!name[length] || name[length] == '/'));
}

static struct lb_target overrides_target(const struct lb_rule *rule, struct lb_pool_entry *entry)
{
	struct lb_target t = {rule, rule->pool->backends, rule->pool->count, entry, NULL};

	for (uint32_t i = 0; i < t.count && !t.one; i++)
		if (t.all[i]->entry == entry)
			t.one = t.all[i];
	return t;
}

static struct lb_pool_entry *overrides_entry_of(struct lb_list *node)
{
	return lb_container_of(node, struct lb_pool_entry, node);
}

static uint8_t overrides_out_in_file(const struct lb_pool_entry *e)
{
	return e->config.drain ? LB_BACKEND_DRAINS : 0;
}

/* Calls <fn> for each rule and SNI route that <c> is about. */
static void overrides_each_rule(struct call *c, void (*fn)(struct call *c, struct lb_rule *rule))
{
	struct lb_rule *rules;
	size_t count = lb_backends_rules(c->backends, &rules);

	for (size_t i = 0; i < count; i++)
		if (lb_backends_is_served(c->backends, i) &&
		    lb_rule_name_is_within(rules[i].config->name, c->rule))
			fn(c, &rules[i]);
}

/* Calls <fn> for each backend of <rule> that absent.h keeps. */
static void overrides_each_absent(struct call *c, const struct lb_rule *rule,
				  void (*fn)(struct call *c, const struct lb_rule *rule,
					     struct lb_backend *b))
{
	struct lb_backend **all = NULL;
	uint32_t count = 0;

	lb_absent_review_all(rule->pool, false);
	if (lb_pool_snapshot_left(rule->pool, &all, &count))
		c->err = -ENOMEM;
	for (uint32_t i = 0; i < count; i++)
		if (all[i]->kept_until_ms)
			fn(c, rule, all[i]);
	lb_pool_snapshot_free(&all, count);
}

/* --- list ------------------------------------------------------------------------------------- */

static void overrides_put(struct call *c, json_t *item, const char *key, json_t *value)
{
	if (json_object_set_new(item, key, value))
		c->err = -ENOMEM;
}

static bool overrides_report(const struct call *c, const struct lb_backend *b,
			     struct lb_drain_report *ret)
{
	return b && lb_drain_report(lb_backends_drains(c->backends), b, ret);
}

static json_t *overrides_time(uint64_t ms, uint64_t from_ms)
{
	const uint64_t at_ms = from_ms + ms;

	return ms == LB_DRAIN_NEVER ? json_string("never") : json_integer((json_int_t)at_ms);
}

/* Adds the terms of the drain of <b>. If it drains <as_usual>, only those that a command gave. */
static void overrides_put_terms(struct call *c, json_t *item, const struct lb_backend *b,
				bool as_usual)
{
	uint64_t now = lb_clock_real_ms();
	struct lb_drain_report r;

	if (!overrides_report(c, b, &r))
		return;
	if (r.terms.wait_ms)
		overrides_put(c, item, "wait_until_ms", overrides_time(r.terms.wait_ms, now));
	if (as_usual && !r.ordered)
		return;
	if (as_usual)
		overrides_put(c, item, "own_terms", json_true());
	if (r.terms.deadline_ms != LB_DRAIN_OPEN)
		overrides_put(c, item, "deadline_ms", overrides_time(r.terms.deadline_ms, now));
	if (r.terms.idle_ms)
		overrides_put(c, item, "close_idle_ms", overrides_time(r.terms.idle_ms, 0));
}

/*
 * Whether the file drains <t>, and a command has a say in that drain. Each address of a host name
 * has its own item for this.
 */
static bool overrides_has_terms(const struct call *c, const struct lb_target *t)
{
	const struct lb_pool_entry *e = t->entry ?: t->one->entry;
	struct lb_drain_report r;
	struct lb_addr addr;

	if (!e->config.drain || !overrides_report(c, t->one, &r))
		return false;
	if (lb_server_addr_parse(e->config.addr, &addr) ? t->entry != NULL : !t->entry)
		return false;
	return r.ordered || (r.terms.wait_ms && (r.flows || r.sticky));
}

/* Adds an item for <t>, which has the bits <out> in place of <usual>. <weight> 0: the usual one. */
static void overrides_add(struct call *c, const struct lb_target *t, uint8_t out, uint8_t usual,
			  uint32_t weight)
{
	const struct lb_pool_entry *e = t->entry ?: t->one->entry;
	char addr[LB_ADDR_STR_MAX];
	json_t *item = json_pack("{s:s,s:s,s:s*,s:s*}", "rule", t->rule->config->name, "backend",
				 e->config.addr, "name", lb_entry_name(e), "address",
				 t->entry ? NULL : lb_server_addr_format(&t->one->addr, addr));

	if ((out ^ usual) & LB_BACKEND_DRAINS)
		overrides_put(c, item, "drain", json_boolean(out & LB_BACKEND_DRAINS));
	if (out & ~usual & LB_BACKEND_DRAINS || overrides_has_terms(c, t))
		overrides_put_terms(c, item, t->one, usual & LB_BACKEND_DRAINS);
	if ((out ^ usual) & LB_BACKEND_DISABLED)
		overrides_put(c, item, "disabled", json_boolean(out & LB_BACKEND_DISABLED));
	if (weight) {
		overrides_put(c, item, "weight", json_integer(weight));
		overrides_put(c, item, "file_weight", json_integer(e->config.weight));
	}
	if (json_array_append_new(c->list, item))
		c->err = -ENOMEM;
}

static void overrides_list_address(struct call *c, const struct lb_rule *rule, struct lb_backend *b)
{
	uint8_t out = b->out & LB_BACKEND_OVERRIDDEN;
	bool weighed = lb_backend_has_own_weight(b);
	const struct lb_target t = {.rule = rule, .one = b};

	if (out != b->entry->out || weighed || overrides_has_terms(c, &t))
		overrides_add(c, &t, out, b->entry->out,
			      weighed ? b->whole_weight / b->part / LB_WEIGHT_UNIT : 0);
}

static void overrides_list_rule(struct call *c, struct lb_rule *rule)
{
	lb_list_for_each (node, &rule->pool->entries) {
		struct lb_pool_entry *e = overrides_entry_of(node);
		uint32_t weight = e->whole_weight / LB_WEIGHT_UNIT;
		struct lb_target t;

		if (!e->out && !e->config.drain && weight == e->config.weight)
			continue;
		t = overrides_target(rule, e);
		if (e->out == overrides_out_in_file(e) && weight == e->config.weight &&
		    !overrides_has_terms(c, &t))
			continue;
		overrides_add(c, &t, e->out, overrides_out_in_file(e),
			      weight == e->config.weight ? 0 : weight);
	}
	for (uint32_t i = 0; i < rule->pool->count; i++)
		overrides_list_address(c, rule, rule->pool->backends[i]);
	overrides_each_absent(c, rule, overrides_list_address);
}

static void overrides_do_list(void *arg)
{
	overrides_each_rule(arg, overrides_list_rule);
}

json_t *lb_overrides_list(struct lb_backends *b)
{
	struct call c = {.backends = b, .list = json_array()};

	if (c.list)
		lb_backends_call(b, overrides_do_list, &c);
	if (!c.err)
		return c.list;
	json_decref(c.list);
	return NULL;
}

struct search {
	struct call call;
	const struct lb_backends_change *changes;
	size_t count;
};

static void overrides_do_search(void *arg)
{
	struct search *s = arg;

	for (size_t i = 0; i < s->count; i++)
		if (!s->changes[i].unchanged)
			overrides_list_rule(&s->call, s->changes[i].rule);
}

bool lb_overrides_may_have_returned(struct lb_backends *b, const struct lb_backends_change *changes,
				    size_t count)
{
	json_auto_t *list = json_array();
	struct search s = {{.backends = b, .list = list}, changes, count};

	if (list)
		lb_backends_call(b, overrides_do_search, &s);
	return !list || s.call.err || json_array_size(list);
}

/* --- restore ---------------------------------------------------------------------------------- */

struct item {
	const char *rule, *backend, *address;
	int drain, disabled; /* -1: as usual */
	int weight, file_weight;
	int own_terms;
	json_t *deadline, *idle;
	json_int_t wait_until_ms;
};

static bool overrides_is_time(const json_t *j)
{
	return !j || json_is_string(j) || json_integer_value(j) > 0;
}

static bool overrides_read(const json_t *j, struct item *it)
{
	*it = (struct item){.drain = -1, .disabled = -1};
	if (json_unpack((json_t *)j, "{s:s,s:s,s?s,s?b,s?b,s?i,s?i,s?o,s?o,s?I,s?b}", "rule",
			&it->rule, "backend", &it->backend, "address", &it->address, "drain",
			&it->drain, "disabled", &it->disabled, "weight", &it->weight, "file_weight",
			&it->file_weight, "deadline_ms", &it->deadline, "close_idle_ms", &it->idle,
			"wait_until_ms", &it->wait_until_ms, "own_terms", &it->own_terms))
		return false;
	return it->weight >= 0 && it->weight <= WEIGHT_MAX && overrides_is_time(it->deadline) &&
	       overrides_is_time(it->idle) && it->wait_until_ms >= 0;
}

bool lb_overrides_are_sound(const json_t *list)
{
	struct item it;

	for (size_t i = 0; i < json_array_size(list); i++)
		if (!overrides_read(json_array_get(list, i), &it))
			return false;
	return json_is_array(list);
}

/* The target of an item. */
struct found {
	struct lb_target t;
	struct lb_backend *held; /* with a reference, if the item is about one address */
};

static void overrides_release(struct found *f)
{
	if (f->held)
		lb_absent_review(f->held);
	lb_pool_put(&f->held);
}

static bool overrides_find_in(const struct lb_rule *rule, const struct item *it, struct found *f)
{
	struct lb_addr addr;

	lb_list_for_each (node, &rule->pool->entries)
		if (!strcmp(overrides_entry_of(node)->config.addr, it->backend))
			f->t = overrides_target(rule, overrides_entry_of(node));
	if (!it->address || !f->t.entry)
		return f->t.entry;
	/* The name may lack this address now, as while DNS is down. */
	if (!lb_server_addr_parse(it->address, &addr))
		f->held = lb_pool_adopt(rule->pool, rule->config, it->backend, &addr);
	f->t = (struct lb_target){.rule = rule, .all = &f->held, .count = 1, .one = f->held};
	return f->held;
}

/* Reads the item <j>, and finds its target. */
static bool overrides_find(struct lb_backends *b, const json_t *j, struct item *it, struct found *f)
{
	const struct lb_rule *rule =
		overrides_read(j, it) ? lb_backends_find_rule(b, it->rule) : NULL;

	return rule && overrides_find_in(rule, it, f);
}

static void overrides_restore_weight(const struct lb_target *t, const struct item *it)
{
	const struct lb_pool_entry *e = t->entry ?: t->one->entry;

	if (it->weight && it->file_weight == (int)e->config.weight)
		(void)lb_override_weigh(t, (uint32_t)it->weight);
}

static void overrides_mark_bit(const struct lb_target *t, uint8_t bit, int on)
{
	if (on < 0)
		return;
	if (t->entry)
		t->entry->out = (uint8_t)(on ? t->entry->out | bit : t->entry->out & ~bit);
	for (uint32_t i = 0; i < t->count; i++)
		if (lb_target_has(t, t->all[i]))
			lb_select_mark_only(t->rule->select, t->all[i], bit, on);
}

void lb_overrides_mark(struct lb_backends *b, const json_t *list)
{
	for (size_t i = 0; i < json_array_size(list); i++) {
		LB_AUTO(overrides_release) struct found f = {0};
		struct item it;

		if (!overrides_find(b, json_array_get(list, i), &it, &f))
			continue;
		overrides_mark_bit(&f.t, LB_BACKEND_DRAINS, it.drain);
		overrides_mark_bit(&f.t, LB_BACKEND_DISABLED, it.disabled);
		overrides_restore_weight(&f.t, &it);
		lb_rebalance_now(f.t.rule);
	}
}

/* A deadline that has passed still lets idle flows close. */
static struct lb_drain_terms overrides_terms(const struct item *it)
{
	uint64_t until = (uint64_t)json_integer_value(it->deadline), now = lb_clock_real_ms();
	uint64_t wait_until = (uint64_t)it->wait_until_ms;
	struct lb_drain_terms terms = {
		.deadline_ms = until > now ? until - now : 1,
		.idle_ms = json_is_string(it->idle) ? LB_DRAIN_NEVER
						    : (uint64_t)json_integer_value(it->idle),
		.wait_ms = wait_until > now ? wait_until - now : 0,
	};

	if (!until)
		terms.deadline_ms = it->deadline ? LB_DRAIN_NEVER : LB_DRAIN_OPEN;
	return terms;
}

/* The terms of the drains of <t> are no override any more. */
static void overrides_leave_to_file(const struct lb_target *t)
{
	for (uint32_t i = 0; i < t->count; i++)
		if (lb_target_has(t, t->all[i]))
			lb_drain_note_ordered(t->all[i], false);
}

static void overrides_restore_drain(struct lb_backends *b, const struct lb_target *t,
				    const struct item *it)
{
	const struct lb_pool_entry *e = t->entry ?: t->one->entry;
	const struct lb_drain_terms terms = overrides_terms(it);

	if (it->drain <= 0 && !(it->own_terms && e->config.drain))
		lb_override_await(b, t, terms.wait_ms);
	else if (lb_override_drain(b, t, terms))
		lb_warn("rule %s: backend %s cannot be drained: out of memory", it->rule,
			it->backend);
	if (it->drain > 0 && !lb_drain_terms_rule_idle(&terms))
		overrides_leave_to_file(t);
}

static void overrides_do_restore(void *arg)
{
	const struct call *c = arg;

	for (size_t i = 0; i < json_array_size(c->list); i++) {
		LB_AUTO(overrides_release) struct found f = {0};
		struct item it;

		if (!overrides_find(c->backends, json_array_get(c->list, i), &it, &f))
			continue;
		overrides_restore_drain(c->backends, &f.t, &it);
		if (it.disabled >= 0)
			(void)lb_override_disable(c->backends, &f.t, it.disabled);
		if (!it.drain)
			(void)lb_override_undrain(c->backends, &f.t);
		overrides_restore_weight(&f.t, &it);
	}
}

void lb_overrides_restore(struct lb_backends *b, const json_t *list)
{
	struct call c = {.backends = b, .list = (json_t *)list};

	if (json_array_size(list))
		lb_backends_call(b, overrides_do_restore, &c);
}

/* --- drains of removed backends --------------------------------------------------------------- */

int lb_overrides_put_drain(struct lb_backends *b, json_t *item, const struct lb_backend *backend)
{
	struct call c = {.backends = b};

	overrides_put(&c, item, "drain", json_true());
	overrides_put_terms(&c, item, backend, false);
	return c.err;
}

void lb_overrides_resume_drain(struct lb_backends *b, const json_t *item,
			       const struct lb_rule *rule, struct lb_backend *backend)
{
	const struct lb_target t = {.rule = rule, .all = &backend, .count = 1, .one = backend};
	struct item it;

	if (overrides_read(item, &it))
		overrides_restore_drain(b, &t, &it);
}

/* --- revert ----------------------------------------------------------------------------------- */

static bool overrides_is_weighed(const struct lb_target *t)
{
	uint32_t usual = t->entry->config.weight * LB_WEIGHT_UNIT;

	for (uint32_t i = 0; i < t->count; i++)
		if (lb_target_has(t, t->all[i]) &&
		    t->all[i]->whole_weight != lb_backend_whole_weight(t->all[i], usual))
			return true;
	return t->entry->whole_weight != usual;
}

/* Drains <t> as the file says. */
static void overrides_revert_drain(struct call *c, const struct lb_target *t)
{
	bool differs = !lb_target_is(t, LB_BACKEND_DRAINS, true);
	struct lb_drain_report r;

	for (uint32_t i = 0; i < t->count; i++)
		differs |= lb_target_has(t, t->all[i]) && overrides_report(c, t->all[i], &r) &&
			   r.ordered;
	if (!differs)
		return;
	if (lb_override_drain(c->backends, t, lb_drain_terms_of_file(t->rule)))
		c->err = -ENOMEM;
	overrides_leave_to_file(t);
}

static void overrides_revert_entry(struct call *c, const struct lb_target *t)
{
	const struct lb_pool_entry *e = t->entry;

	if (e->config.drain && !c->all)
		return;
	if (e->config.drain)
		overrides_revert_drain(c, t);
	if (overrides_is_weighed(t))
		(void)lb_override_weigh(t, e->config.weight);
	if (!e->config.drain)
		(void)lb_override_undrain(c->backends, t);
	(void)lb_override_disable(c->backends, t, false);
}

static void overrides_revert_absent(struct call *c, const struct lb_rule *rule,
				    struct lb_backend *b)
{
	const struct lb_target t = {.rule = rule, .all = &b, .count = 1, .one = b};

	(void)lb_override_weigh(&t, b->entry->whole_weight / LB_WEIGHT_UNIT);
	(void)lb_override_disable(c->backends, &t, b->entry->out & LB_BACKEND_DISABLED);
	if (!(b->entry->out & LB_BACKEND_DRAINS))
		(void)lb_override_undrain(c->backends, &t);
	else if (lb_override_drain(c->backends, &t,
				   (struct lb_drain_terms){.deadline_ms = LB_DRAIN_OPEN}))
		c->err = -ENOMEM;
}

static void overrides_revert_rule(struct call *c, struct lb_rule *rule)
{
	lb_list_for_each (node, &rule->pool->entries) {
		const struct lb_target t = overrides_target(rule, overrides_entry_of(node));

		/* An added backend is about to go, and must not get clients before. */
		if (t.entry->config.origin < LB_BACKEND_ADDED_NOW)
			overrides_revert_entry(c, &t);
	}
	if (c->all)
		overrides_each_absent(c, rule, overrides_revert_absent);
	lb_dropped_forget(rule->pool, true);
}

static void overrides_do_revert(void *arg)
{
	overrides_each_rule(arg, overrides_revert_rule);
}

int lb_overrides_revert(struct lb_backends *b, const char *rule, bool all)
{
	struct call c = {.backends = b, .rule = rule, .all = all};

	lb_backends_call(b, overrides_do_revert, &c);
	return c.err;
}
