/* SPDX-License-Identifier: MIT */
/*
 * Answers `set`, which gives backends a state: ready, drain or disabled. It changes all of them or
 * none, and those that become ready first, so that clients always find a backend. With dry_run it
 * only says how far each backend is from its state. `lbctl --wait` asks that again and again,
 * and tells the drains each time how long it still waits.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "admin/backend_row.h"
#include "admin/change.h"
#include "admin/target.h"
#include "backend/failover/drain.h"
#include "backend/failover/health.h"
#include "base/array.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "service/bans.h"
#include "service/service.h"

/* A backend that the request names. Only for comparisons: nothing keeps it alive. */
struct named {
	const struct lb_pool_entry *entry;
	const struct lb_backend *one; /* NULL: all addresses of the entry */
	enum lb_admin_state state;
};

struct setting {
	struct lb_admin_job *job;
	const struct lb_admin_wanted *wanted; /* the word that is being worked on */
	struct named *named;
	size_t named_count;
	json_t *rows;
	uint64_t removed_flows;
	const char *why; /* why the request is refused; NULL: it is not */
};

static int set_find(struct setting *s, void (*found)(void *arg, const struct lb_target *t),
		    const char **why)
{
	const struct lb_target_search search = {
		.backends = s->job->opts->backends,
		.rule = s->job->request.rule,
		.name = s->wanted->backend,
		.removed_too = s->wanted->state == LB_ADMIN_STATE_DRAIN,
		.found = found,
		.arg = s,
	};

	return lb_targets_find(&search, why);
}

/* --- how far a backend is --------------------------------------------------------------------- */

static bool set_holds(const struct lb_target *t, enum lb_admin_state state)
{
	return lb_target_is(t, LB_BACKEND_DRAINS, state == LB_ADMIN_STATE_DRAIN) &&
	       lb_target_is(t, LB_BACKEND_DISABLED, state == LB_ADMIN_STATE_DISABLED);
}

/* Whether an address of <t> has passed a check that is new enough, or has no checks. */
static bool set_is_healthy(const struct setting *s, const struct lb_target *t)
{
	uint64_t within_ns = s->job->request.checked_ms * 1000000, now_ns = lb_clock_ns();
	bool any = false;

	for (uint32_t i = 0; i < t->count; i++) {
		if (!lb_target_has(t, t->all[i]) || t->all[i]->out & LB_BACKEND_LEFT)
			continue;
		if (within_ns && within_ns < now_ns)
			any |= lb_health_passed_since(t->all[i], now_ns - within_ns);
		else
			any |= !(t->all[i]->out & LB_BACKEND_DOWN);
	}
	return any;
}

/* Whether <t> takes clients, if it is to be ready; or else whether it has lost its last flow. */
static bool set_has_arrived(const struct lb_target *t, enum lb_admin_state state)
{
	for (uint32_t i = 0; i < t->count; i++) {
		const struct lb_backend *b = t->all[i];

		if (!lb_target_has(t, b))
			continue;
		if (state == LB_ADMIN_STATE_READY && lb_backend_is_eligible(b))
			return true;
		if (state == LB_ADMIN_STATE_DRAIN && !(b->out & LB_BACKEND_LEFT) &&
		    !lb_drain_is_done_here(t->rule, b))
			return false;
	}
	return state != LB_ADMIN_STATE_READY && !lb_target_flows(t);
}

/* Whether the previous daemon holds <t> up. `lbctl --wait` asks old daemons itself. */
static bool set_awaits_predecessor(const struct setting *s, const struct lb_target *t)
{
	enum lb_in_predecessor least =
		s->job->request.checked_ms ? LB_IN_PREDECESSOR_YES : LB_IN_PREDECESSOR_MAYBE;

	if (s->wanted->state == LB_ADMIN_STATE_READY)
		return false;
	for (uint32_t i = 0; i < t->count; i++)
		if (lb_target_has(t, t->all[i]) && lb_backend_in_predecessor(t->all[i]) >= least)
			return true;
	return false;
}

/* Returns "condition" and "cause" of <t>, as `backends` has them. */
static json_t *set_condition_of(const struct lb_target *t)
{
	json_t *row = t->one ? lb_backend_row(t->rule, t->one) : NULL;
	json_t *part = json_pack("{s:O*,s:O*,s:O*}", "condition", json_object_get(row, "condition"),
				 "cause", json_object_get(row, "cause"), "checked",
				 json_object_get(row, "checked"));

	if (!t->one)
		(void)json_object_set_new(part, "condition", json_string("unresolved"));
	json_decref(row);
	return part;
}

static void set_add_row(struct setting *s, const struct lb_target *t, bool changed)
{
	enum lb_admin_state state = s->wanted->state;
	bool has_left = t->one && t->one->out & LB_BACKEND_LEFT;
	bool elsewhere = set_awaits_predecessor(s, t);
	bool done = (has_left || set_holds(t, state)) && set_has_arrived(t, state) && !elsewhere;
	bool is_ready = !has_left && set_holds(t, LB_ADMIN_STATE_READY);
	json_t *row = lb_target_to_json(t);

	lb_admin_tell_silence(s->job, t, row);
	if (json_object_update_new(row, json_pack("{s:s,s:b,s:b,s:b,s:I}", "wanted",
						  lb_admin_state_word(state), "changed", changed,
						  "done", done, "healthy", set_is_healthy(s, t),
						  "flows", (json_int_t)lb_target_flows(t))) ||
	    json_object_set_new(row, "ready", json_boolean(is_ready)) ||
	    json_object_set_new(row, "old_daemon", json_boolean(elsewhere)) ||
	    json_object_update_new(row, set_condition_of(t)) || json_array_append(s->rows, row))
		s->why = "out of memory";
	json_decref(row);
}

static void set_note_wait(const struct setting *s, const struct lb_target *t)
{
	if (s->wanted->state == LB_ADMIN_STATE_DRAIN)
		lb_override_await(s->job->opts->backends, t, s->job->request.wait_ms);
}

static void set_report(void *arg, const struct lb_target *t)
{
	set_note_wait(arg, t);
	set_add_row(arg, t, false);
}

static void set_count_flows(void *arg, const struct lb_target *t)
{
	struct setting *s = arg;

	set_note_wait(s, t);
	s->removed_flows += lb_target_flows(t);
}

/* Adds "removed_flows": those of all that have left the rule under a name of the request. */
static void set_count_removed(struct setting *s)
{
	const struct lb_admin_request *r = &s->job->request;
	struct lb_target_search search = {.backends = s->job->opts->backends,
					  .rule = r->rule,
					  .found = set_count_flows,
					  .arg = s};

	for (uint32_t i = 0; i < r->wanted_count; i++) {
		s->wanted = &r->wanted[i];
		search.name = s->wanted->backend;
		if (lb_targets_find_removed(&search) == -ENOMEM)
			s->why = "out of memory";
	}
	if (s->removed_flows && json_object_set_new(s->job->head, "removed_flows",
						    json_integer((json_int_t)s->removed_flows)))
		s->why = "out of memory";
}

/* A backend that does not exist gets no row. It is listed in "missing". */
static void set_look(struct lb_admin_job *job)
{
	struct setting s = {.job = job, .rows = json_array()};
	json_t *missing = json_array();
	const char *why;

	for (uint32_t i = 0; i < job->request.wanted_count && !s.why; i++) {
		int err;

		s.wanted = &job->request.wanted[i];
		err = set_find(&s, set_report, &why);
		if (err == -ENOENT)
			(void)json_array_append_new(missing, json_string(s.wanted->backend));
		else if (err)
			s.why = why;
	}
	set_count_removed(&s);
	if (json_object_update_new(job->head,
				   json_pack("{s:o,s:o}", "backends", s.rows, "missing", missing)))
		s.why = "out of memory";
	if (s.why)
		lb_admin_text_refuse(&job->reply, s.why);
}

static void set_on_looked(struct lb_admin_job *job)
{
	struct lb_service *s = job->opts->service;

	if (job->reply.len) {
		lb_admin_job_end(job);
		return;
	}
	(void)json_object_set_new(
		job->head, "has_successor",
		json_boolean(lb_bans_are_in_transit(s) || lb_service_successor(s)));
	lb_admin_job_answer(job, LB_TAKE_PTR(job->head));
}

/*
 * Flows move from an old daemon to the next one, so the counts are complete only without both. The
 * predecessor is therefore noted before the flows are counted, and the successor afterwards.
 */
static void set_begin_look(struct lb_admin_job *job)
{
	job->head =
		json_pack("{s:i}", "predecessor", lb_service_predecessor(job->opts->service).pid);
	lb_admin_ask_backends(job, set_look, set_on_looked);
}

/* --- the change ------------------------------------------------------------------------------- */

static void set_check(void *arg, const struct lb_target *t)
{
	struct setting *s = arg;
	const struct named named = {t->entry ?: t->one->entry, t->entry ? NULL : t->one,
				    s->wanted->state};

	for (const struct named *o = s->named; o < s->named + s->named_count; o++)
		if (o->entry == named.entry && o->state != named.state &&
		    (!o->one || !named.one || o->one == named.one))
			s->why = "this backend is named before, with another state";
	if (LB_ARRAY_APPEND(s->named, s->named_count, named))
		s->why = "out of memory";
}

static void set_change(void *arg, const struct lb_target *t)
{
	struct setting *s = arg;
	struct lb_backends *b = s->job->opts->backends;
	enum lb_admin_state state = s->wanted->state;
	bool changed = !set_holds(t, state);
	char name[LB_BACKEND_NAME_MAX];

	if (changed)
		lb_info("rule %s: backend %s is set to %s by lbctl", t->rule->config->name,
			lb_target_describe(t, name), lb_admin_state_word(state));
	/* The new bit comes first, so that the backend gets no client between two states. */
	if (state == LB_ADMIN_STATE_DISABLED)
		(void)lb_override_disable(b, t, true);
	if (state == LB_ADMIN_STATE_DRAIN &&
	    lb_override_keep_draining(b, t, lb_admin_terms_of(s->job))) {
		s->why = "out of memory";
		return;
	}
	if (state != LB_ADMIN_STATE_DRAIN)
		(void)lb_override_undrain(b, t);
	if (state != LB_ADMIN_STATE_DISABLED)
		(void)lb_override_disable(b, t, false);
	set_add_row(s, t, changed);
	if (state != LB_ADMIN_STATE_READY)
		lb_target_warn_if_last(t->rule, s->job->head);
}

/* Calls <fn> for the backends that are to be <ready>, or for the others. */
static void set_each(struct setting *s, bool ready,
		     void (*fn)(void *arg, const struct lb_target *t))
{
	const struct lb_admin_request *r = &s->job->request;

	for (uint32_t i = 0; i < r->wanted_count && !s->why; i++) {
		const char *why;

		if ((r->wanted[i].state == LB_ADMIN_STATE_READY) != ready)
			continue;
		s->wanted = &r->wanted[i];
		if (set_find(s, fn, &why))
			s->why = why;
	}
}

static void set_all(struct lb_admin_job *job)
{
	struct setting s = {.job = job, .rows = json_array()};
	char why[LB_ADMIN_WHY_MAX + LB_BACKEND_NAME_MAX];
	bool began;

	set_each(&s, true, set_check);
	set_each(&s, false, set_check);
	began = !s.why;
	set_each(&s, true, set_change);
	set_each(&s, false, set_change);
	free(s.named);
	(void)json_object_set_new(job->head, "backends", s.rows);
	if (!s.why)
		return;
	(void)snprintf(why, sizeof(why), "%.*s: %s%s", LB_BACKEND_NAME_MAX, s.wanted->backend,
		       s.why, began ? "" : "; nothing has changed");
	lb_admin_text_refuse(&job->reply, why);
}

/* Whether `lbctl --wait` asks for a backend that takes clients, while the daemon stops. */
static bool set_is_in_vain(const struct lb_admin_job *job)
{
	const struct lb_admin_request *r = &job->request;

	for (uint32_t i = 0; i < r->wanted_count && r->checked_ms; i++)
		if (r->wanted[i].state == LB_ADMIN_STATE_READY)
			return lb_service_stops(job->opts->service);
	return false;
}

void lb_admin_answer_set(struct lb_admin_job *job)
{
	if (job->request.rule && !lb_service_has_rule(job->opts->service, job->request.rule))
		lb_admin_job_refuse(job, strchr(job->request.rule, '=')
						 ? "no such rule, or a misspelt state"
						 : "no such rule");
	else if (set_is_in_vain(job))
		lb_admin_job_refuse(job, LB_ADMIN_GOES_DOWN);
	else if (job->request.dry_run)
		set_begin_look(job);
	else
		lb_admin_change_backends(job, set_all);
}
