/* SPDX-License-Identifier: MIT */
/*
 * Answers the commands about backends: list, drain, weight, enable, disable. The health thread does
 * the work, because it alone changes the state of backends; the job is away meanwhile. A host name
 * that stands for several addresses means all of them, including addresses that are resolved later.
 */
#include "admin/backends.h"

#include <errno.h>
#include <string.h>

#include "admin/backend_row.h"
#include "admin/job.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/server_addr.h"
#include "failover/backends.h"
#include "failover/drain.h"
#include "failover/health.h"
#include "failover/rebalance.h"
#include "failover/standby.h"
#include "service/service.h"

/* --- the list --------------------------------------------------------------------------------- */

static json_t *backends_number_unless(uint64_t n, uint64_t none)
{
	return n == none ? json_null() : json_integer((json_int_t)n);
}

static json_t *backends_json_of_drain(const struct lb_drains *drains, const struct lb_backend *b)
{
	struct lb_drain_report r;

	if (!lb_drain_report(drains, b, &r))
		return json_null();
	return json_pack("{s:I,s:I,s:I,s:f,s:o,s:o,s:I,s:I,s:I,s:b}", "flows", (json_int_t)r.flows,
			 "idle", (json_int_t)r.forecast.idle, "bytes_per_second",
			 (json_int_t)r.forecast.bytes_per_second, "ends_per_second",
			 r.forecast.ends_per_second, "cut_in_ms",
			 backends_number_unless(r.cut_in_ms, LB_DRAIN_NEVER), "gone_in_ms",
			 backends_number_unless(r.flows ? lb_forecast_gone_ms(&r.forecast) : 0,
						LB_FORECAST_UNKNOWN),
			 "since_ms", (json_int_t)r.since_ms, "closed_idle", (json_int_t)r.closed,
			 "cut", (json_int_t)r.cut, "sticky", r.sticky);
}

static json_t *backends_json_of(const struct lb_drains *drains, const struct lb_rule *rule,
				const struct lb_backend *b)
{
	json_int_t share = (json_int_t)((uint64_t)b->weight * 100 / b->whole_weight);
	json_t *row = lb_backend_row(rule, b);
	char node[LB_WIRE_NAME_MAX];

	if (row &&
	    json_object_update_new(row, json_pack("{s:I,s:s?,s:o}", "share_percent", share,
						  "checked_by", lb_health_source(b, node), "drain",
						  backends_json_of_drain(drains, b)))) {
		json_decref(row);
		return NULL;
	}
	return row;
}

/* Adds the backends of <rule> to the reply: those in its pool, or those that have <left> it. */
static int backends_list_rule(struct lb_admin_job *job, const struct lb_rule *rule, bool left)
{
	const struct lb_drains *drains = lb_backends_drains(job->opts->backends);
	struct lb_backend **all = NULL;
	uint32_t count = 0;
	int err = (left ? lb_pool_snapshot_left : lb_pool_snapshot)(rule->pool, &all, &count);

	for (uint32_t i = 0; i < count && !err; i++)
		lb_admin_text_add(&job->reply, backends_json_of(drains, rule, all[i]));
	lb_pool_snapshot_free(&all, count);
	return err;
}

/* <name> may be NULL. */
static struct lb_rule *backends_find_rule(const struct lb_admin_job *job, const char *name)
{
	struct lb_rule *rules;
	size_t count = lb_backends_rules(job->opts->backends, &rules);

	for (size_t i = 0; name && i < count; i++)
		if (lb_backends_is_served(job->opts->backends, i) &&
		    !strcmp(rules[i].config->name, name))
			return &rules[i];
	return NULL;
}

static void backends_list(struct lb_admin_job *job, const struct lb_rule *only)
{
	struct lb_rule *rules;
	size_t count = lb_backends_rules(job->opts->backends, &rules);
	json_t *unresolved = json_array();
	int err = 0;

	lb_admin_text_begin(&job->reply, NULL);
	lb_admin_text_begin_list(&job->reply, "backends");
	/* Backends that a reload has removed come last in their rule, while they have flows. */
	for (size_t i = 0; i < count && !err; i++)
		if (lb_backends_is_served(job->opts->backends, i) && (!only || only == &rules[i]))
			err = backends_list_rule(job, &rules[i], false) ||
			      backends_list_rule(job, &rules[i], true) ||
			      lb_backend_rows_unresolved(&rules[i], unresolved);
	lb_admin_text_end_list(&job->reply);
	lb_admin_text_add_member(&job->reply, "unresolved", unresolved);
	lb_admin_text_end(&job->reply);
	if (err)
		lb_admin_text_refuse(&job->reply, "out of memory");
}

/* --- changes ---------------------------------------------------------------------------------- */

/* What a command applies to: all backends of an entry of `backends`, or the one with an address. */
struct target {
	struct lb_rule *rule;
	/*
	 * The rule's backends, or those that reloads have removed from it. References to them are
	 * held.
	 */
	struct lb_backend **all;
	uint32_t count;
	struct lb_pool_entry *entry; /* NULL: only <one> is meant */
	struct lb_backend *one;
};

/* A command, and what it has done so far. */
struct change {
	struct lb_admin_job *job;
	json_t *rows;    /* one for each rule and backend that has changed */
	uint64_t flows;  /* of all backends that drain */
	uint32_t before; /* the weight that the last backend had */
	const char *why; /* why nothing has changed */
	bool found;      /* a rule has the backend */
	bool failed;     /* out of memory */
};

static bool backends_is_meant(const struct target *t, const struct lb_backend *b)
{
	return t->entry ? b->entry == t->entry : b == t->one;
}

/* How a name can mean a backend. */
enum match { NOT_MEANT, ADDRESS_MEANT, ENTRY_MEANT };

static bool backends_is_called(const struct lb_pool_entry *e, const char *name)
{
	const char *own = lb_entry_name(e);

	return !strcmp(e->config.addr, name) || (own && !strcmp(own, name));
}

/* <name> is the `name` or the `addr` of lb.yaml, or an address with a port. */
static enum match backends_match(const struct lb_backend *b, const char *name)
{
	struct lb_addr addr;

	if (backends_is_called(b->entry, name))
		return ENTRY_MEANT;
	return !lb_server_addr_parse(name, &addr) && lb_addr_equal(&b->addr, &addr) ? ADDRESS_MEANT
										    : NOT_MEANT;
}

/* <name> is a server: a host name or an address, without a port. */
static enum match backends_match_server(const struct lb_backend *b, const char *name)
{
	struct lb_addr server, own = b->addr;

	if (!strcmp(b->config->host, name))
		return ENTRY_MEANT;
	lb_addr_set_port(&own, 0);
	return !lb_addr_parse_host(own.sa.sa_family, name, &server) && lb_addr_equal(&server, &own)
		       ? ADDRESS_MEANT
		       : NOT_MEANT;
}

bool lb_backend_is_called(const struct lb_backend *b, const char *name)
{
	return backends_match(b, name) != NOT_MEANT || backends_match_server(b, name) != NOT_MEANT;
}

/* Whether the entry of the backend at <i> has an earlier backend, which stands for both. */
static bool backends_is_again(const struct target *t, uint32_t i)
{
	for (uint32_t j = 0; j < i; j++)
		if (t->all[j]->entry == t->all[i]->entry)
			return true;
	return false;
}

/* The address of the target in replies. */
static const char *backends_address_of(const struct target *t, char addr[LB_ADDR_STR_MAX])
{
	return t->entry ? t->one->config->addr : lb_addr_format(&t->one->addr, addr);
}

/* What the log calls the target. */
static const char *backends_describe(const struct target *t, char buf[LB_BACKEND_NAME_MAX])
{
	if (t->entry)
		return lb_entry_describe(t->entry, buf);
	return lb_backend_name(t->one) ? lb_backend_describe(t->one, buf)
				       : lb_addr_format(&t->one->addr, buf);
}

/* Stores the change in the entry, so that it also applies to addresses that are resolved later. */
static void backends_note_in_entry(const struct target *t, uint8_t bit, bool on)
{
	if (!t->entry)
		return;
	t->entry->out = (uint8_t)(on ? t->entry->out | bit : t->entry->out & ~bit);
}

/* Notes for the reply that the target has changed. Takes over <more>, which may be NULL. */
static void backends_changed(struct change *c, const struct target *t, json_t *more)
{
	char addr[LB_ADDR_STR_MAX];
	json_t *row = json_pack("{s:s,s:s,s:s*}", "rule", t->rule->config->name, "backend",
				backends_address_of(t, addr), "name", lb_backend_name(t->one));

	if (row && more)
		json_object_update_new(row, more);
	if (!row || json_array_append_new(c->rows, row))
		c->failed = true;
}

static uint64_t backends_deadline_of(const struct lb_admin_job *job)
{
	uint64_t ms = job->request.deadline_ms;

	if (ms == LB_ADMIN_NEVER)
		return LB_DRAIN_NEVER;
	return ms == LB_ADMIN_NO_DEADLINE ? LB_DRAIN_OPEN : ms;
}

static void backends_drain(struct change *c, struct target *t)
{
	struct lb_drains *drains = lb_backends_drains(c->job->opts->backends);
	uint64_t flows = 0;

	for (uint32_t i = 0; i < t->count; i++) {
		if (!backends_is_meant(t, t->all[i]))
			continue;
		flows += lb_backend_active(t->all[i]);
		if (lb_drain_begin(drains, t->rule, t->all[i], backends_deadline_of(c->job),
				   false)) {
			c->failed = true;
			return;
		}
	}
	backends_note_in_entry(t, LB_BACKEND_DRAINS, true);
	c->flows += flows;
	backends_changed(c, t,
			 json_pack("{s:I,s:s*}", "flows", (json_int_t)flows, "protocol",
				   lb_config_is_udp(t->rule->config) ? "udp" : NULL));
}

static void backends_undrain(struct change *c, struct target *t)
{
	struct lb_backends *backends = c->job->opts->backends;
	bool any = false;

	for (uint32_t i = 0; i < t->count; i++) {
		struct lb_select *held;

		if (!backends_is_meant(t, t->all[i]))
			continue;
		held = lb_standby_hold_for_return(t->rule, t->all[i]);
		if (lb_drain_end(lb_backends_drains(backends), t->rule, t->all[i])) {
			any = true;
			lb_backends_came_up(backends, t->rule, t->all[i]);
		}
		lb_select_resume(held);
	}
	backends_note_in_entry(t, LB_BACKEND_DRAINS, false);
	if (any)
		backends_changed(c, t, NULL);
	else
		c->why = "it does not drain";
}

static void backends_disable(struct change *c, struct target *t)
{
	bool on = c->job->request.verb == LB_ADMIN_DISABLE, any = false;
	char name[LB_BACKEND_NAME_MAX];

	for (uint32_t i = 0; i < t->count; i++) {
		struct lb_backend *b = t->all[i];
		struct lb_select *held;

		if (!backends_is_meant(t, b) || !!(b->out & LB_BACKEND_DISABLED) == on)
			continue;
		any = true;
		held = on ? NULL : lb_standby_hold_for_return(t->rule, b);
		lb_select_mark_only(t->rule->select, b, LB_BACKEND_DISABLED, on);
		lb_rebalance_now(t->rule);
		if (!on)
			lb_backends_came_up(c->job->opts->backends, t->rule, b);
		lb_select_resume(held);
	}
	backends_note_in_entry(t, LB_BACKEND_DISABLED, on);
	if (!any) {
		c->why = on ? "it is disabled already" : "it is not disabled";
		return;
	}
	lb_info("rule %s: backend %s is %s by lbctl", t->rule->config->name,
		backends_describe(t, name), on ? "disabled" : "enabled");
	backends_changed(c, t, NULL);
}

static void backends_weigh(struct change *c, struct target *t)
{
	uint32_t weight = c->job->request.weight;
	char name[LB_BACKEND_NAME_MAX];

	for (uint32_t i = 0; i < t->count; i++) {
		struct lb_backend *b = t->all[i];

		if (!backends_is_meant(t, b))
			continue;
		c->before = b->whole_weight / b->part / LB_WEIGHT_UNIT;
		b->whole_weight = lb_backend_whole_weight(b, weight * LB_WEIGHT_UNIT);
		lb_health_reweigh(t->rule, b);
	}
	if (t->entry)
		t->entry->whole_weight = weight * LB_WEIGHT_UNIT;
	lb_info("rule %s: backend %s: weight %u instead of %u, by lbctl", t->rule->config->name,
		backends_describe(t, name), weight, c->before);
	backends_changed(c, t,
			 json_pack("{s:i,s:i}", "weight", (int)weight, "before", (int)c->before));
}

static void backends_change_target(struct change *c, struct target *t)
{
	switch (c->job->request.verb) {
	case LB_ADMIN_DRAIN:
		backends_drain(c, t);
		break;
	case LB_ADMIN_UNDRAIN:
		backends_undrain(c, t);
		break;
	case LB_ADMIN_WEIGHT:
		backends_weigh(c, t);
		break;
	default:
		backends_disable(c, t);
	}
}

/*
 * Changes the backends of <t> that the request names: the first one of this name or address, or
 * else all of this server. False: there is none.
 */
static bool backends_change_among(struct change *c, struct target *t)
{
	static const struct {
		enum match (*match)(const struct lb_backend *b, const char *name);
		enum match how;
		bool all;
	} steps[] = {
		{backends_match, ENTRY_MEANT, false},
		{backends_match, ADDRESS_MEANT, false},
		{backends_match_server, ENTRY_MEANT, true},
		{backends_match_server, ADDRESS_MEANT, true},
	};
	bool found = false, named = false;

	for (size_t s = 0; s < LB_ARRAY_SIZE(steps) && !named; s++) {
		bool entry = steps[s].how == ENTRY_MEANT;

		for (uint32_t i = 0; i < t->count && !named; i++) {
			if (steps[s].match(t->all[i], c->job->request.backend) != steps[s].how ||
			    (entry && backends_is_again(t, i)))
				continue;
			t->entry = entry ? t->all[i]->entry : NULL;
			t->one = t->all[i];
			found = true;
			named = !steps[s].all;
			backends_change_target(c, t);
		}
	}
	return found;
}

/* True for commands that also apply to backends that a reload has removed: for their flows. */
static bool backends_may_have_left(enum lb_admin_verb verb)
{
	return verb == LB_ADMIN_DRAIN || verb == LB_ADMIN_UNDRAIN;
}

/* Whether the request means an entry of <rule> that stands for no address. */
static bool backends_is_unresolved(const struct lb_rule *rule, const char *name)
{
	struct lb_pool_row *rows = NULL;
	uint32_t count = 0;
	bool found = false;

	if (lb_pool_rows(rule->pool, &rows, &count))
		return false;
	for (uint32_t i = 0; i < count && !found; i++)
		found = backends_is_called(rows[i].entry, name);
	lb_pool_rows_free(&rows, count);
	return found;
}

/* Searches the current backends of <rule>, then those that a reload has removed. */
static void backends_change_rule(struct change *c, struct lb_rule *rule)
{
	struct target t = {.rule = rule};
	bool found;

	if (lb_pool_snapshot(rule->pool, &t.all, &t.count)) {
		c->failed = true;
		return;
	}
	found = backends_change_among(c, &t);
	lb_pool_snapshot_free(&t.all, t.count);
	if (!found && backends_may_have_left(c->job->request.verb)) {
		t = (struct target){.rule = rule};
		if (lb_pool_snapshot_left(rule->pool, &t.all, &t.count)) {
			c->failed = true;
			return;
		}
		found = backends_change_among(c, &t);
		lb_pool_snapshot_free(&t.all, t.count);
	}
	if (!found && backends_is_unresolved(rule, c->job->request.backend)) {
		c->why = "it has no address now";
		found = true;
	}
	c->found = c->found || found;
}

/*
 * The members that tell of the only rule are at the top too. `rules` has a row for each rule and
 * backend, so that a command for all rules tells what it has changed.
 */
static void backends_reply(struct lb_admin_job *job, const struct change *c)
{
	uint64_t ms = backends_deadline_of(job);
	json_t *head =
		json_pack("{s:s?,s:s}", "rule", job->request.rule, "backend", job->request.backend);

	if (head && job->request.verb == LB_ADMIN_DRAIN)
		json_object_update_new(
			head,
			json_pack("{s:I,s:o}", "flows", (json_int_t)c->flows, "deadline_ms",
				  ms < LB_DRAIN_OPEN ? json_integer((json_int_t)ms) : json_null()));
	if (head && job->request.verb == LB_ADMIN_WEIGHT)
		json_object_update_new(head,
				       json_pack("{s:i}", "weight", (int)job->request.weight));
	if (head && job->request.verb == LB_ADMIN_WEIGHT && job->request.rule)
		json_object_update_new(head, json_pack("{s:i}", "before", (int)c->before));
	if (head)
		json_object_set(head, "rules", c->rows);
	lb_admin_text_begin(&job->reply, head);
	lb_admin_text_end(&job->reply);
}

static void backends_change(struct lb_admin_job *job, const struct lb_rule *only)
{
	struct lb_rule *rules;
	size_t count = lb_backends_rules(job->opts->backends, &rules);
	struct change c = {.job = job};

	/* A rule is often named after its servers: `drain web` may just lack its backend. */
	if (!only && backends_find_rule(job, job->request.backend)) {
		lb_admin_text_refuse(&job->reply, "that is the name of a rule: add a backend, or "
						  "give the server with its port");
		return;
	}
	c.rows = json_array();
	c.failed = !c.rows;
	for (size_t i = 0; i < count && !c.failed; i++)
		if (lb_backends_is_served(job->opts->backends, i) && (!only || only == &rules[i]))
			backends_change_rule(&c, &rules[i]);
	if (c.failed)
		lb_admin_text_refuse(&job->reply, "out of memory");
	else if (!c.found)
		lb_admin_text_refuse(&job->reply, only ? "no such backend in this rule"
						       : "no rule has such a backend");
	else if (!json_array_size(c.rows))
		lb_admin_text_refuse(&job->reply, c.why);
	else
		backends_reply(job, &c);
	json_decref(c.rows);
}

/* --- running in the health thread ------------------------------------------------------------- */

static void backends_do_it(void *arg)
{
	struct lb_admin_job *job = arg;
	const struct lb_rule *only =
		backends_find_rule(job, job->request.rule); /* NULL: all rules */

	if (job->request.rule && !only)
		lb_admin_text_refuse(&job->reply, "no such rule");
	else if (job->request.verb == LB_ADMIN_BACKENDS)
		backends_list(job, only);
	else
		backends_change(job, only);
	lb_admin_job_back(job);
}

/*
 * Updates the byte counters of backends: lb_service_collect() does so while it sums up those of
 * rules.
 */
static int backends_bring_up_to_date(struct lb_service *s)
{
	LB_AUTO_FREE struct lb_counters *sums = NULL;

	lb_service_hold(s);
	sums = lb_service_collect(s);
	lb_service_let_go(s);
	return sums ? 0 : -ENOMEM;
}

void lb_admin_answer_backends(struct lb_admin_job *job)
{
	if (job->request.verb == LB_ADMIN_BACKENDS &&
	    backends_bring_up_to_date(job->opts->service)) {
		lb_admin_job_refuse(job, "out of memory");
		return;
	}
	lb_admin_job_leave(job, lb_admin_job_end);
	if (!lb_backends_post(job->opts->backends, backends_do_it, job))
		return;
	lb_admin_job_stay(job);
	lb_admin_job_refuse(job, "out of memory");
}
