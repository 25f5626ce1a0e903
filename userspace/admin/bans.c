/* SPDX-License-Identifier: MIT */
/* Answers `ban`, `unban` and `bans`. */
#include "service/bans.h"

#include <errno.h>
#include <string.h>

#include <lb/ban.h>

#include "admin/change.h"
#include "admin/job.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"
#include "flow/visit.h"
#include "service/service.h"

/* Time between two looks at a takeover that is under way. */
#define TRANSIT_MS 20u

/* Describes <ban> for a reply. */
static json_t *bans_row_of(const struct lb_ban *ban, uint64_t now_ms)
{
	char prefix[LB_PREFIX_STR_MAX];
	bool ends = ban->until_ms != LB_BAN_FOREVER;
	uint64_t left_ms = ban->until_ms > now_ms ? ban->until_ms - now_ms : 0;

	return json_pack("{s:s,s:s?,s:s?,s:o,s:o}", "prefix",
			 lb_prefix_format(&ban->prefix, prefix), "rule", ban->rule, "by", ban->by,
			 "until_ms", ends ? json_integer((json_int_t)ban->until_ms) : json_null(),
			 "left_ms", ends ? json_integer((json_int_t)left_ms) : json_null());
}

/* Whether the configuration has a rule with <name>. An SNI route admits no clients by itself. */
static bool bans_has_rule(struct lb_service *s, const char *name)
{
	const struct lb_rule *rules;
	bool has = false;
	size_t count;

	lb_service_hold(s);
	count = lb_service_rules(s, &rules);
	for (size_t i = 0; i < count && !has; i++)
		has = rules[i].config && !rules[i].of && !lb_service_is_gone(s, i) &&
		      !strcmp(rules[i].config->name, name);
	lb_service_let_go(s);
	return has;
}

/* Ends a change with <reply>, as lb_admin_job_answer_saved() does. */
static void bans_answer(struct lb_admin_job *job, json_t *reply)
{
	struct lb_service *s = job->opts->service;

	if (lb_service_successor(s) || !lb_bans_save_later(s))
		lb_admin_job_answer_saved(job, reply);
	else
		lb_admin_job_answer(job, reply);
}

/*
 * Calls <again> later, and returns true, if a takeover is under way. Until that is decided, nobody
 * can cut the flows in the kernel, and a change may be too late for the next daemon.
 */
static bool bans_awaits_takeover(struct lb_admin_job *job, void (*again)(struct lb_admin_job *job))
{
	const struct lb_service *s = job->opts->service;

	if (!job->client || !lb_bans_are_in_transit(s) || lb_service_is_draining(s))
		return false;
	lb_admin_job_wait(job, TRANSIT_MS, again);
	return true;
}

/* --- ban -------------------------------------------------------------------------------------- */

struct banning {
	struct lb_admin_job *job;
	struct lb_ban ban;
	bool is_new;
	struct lb_flow_visit visit;
	size_t cut;
};

static void bans_drop_banning(struct lb_admin_job *job)
{
	struct banning *b = job->work;

	lb_flow_visit_wait(&b->visit);
}

static void bans_on_visited(void *arg)
{
	struct banning *b = arg;

	lb_admin_job_back(b->job);
}

static void bans_cut(struct lb_admin_job *job);

static void bans_on_cut(struct lb_admin_job *job)
{
	struct banning *b = job->work;
	char prefix[LB_PREFIX_STR_MAX];
	json_t *reply;

	b->cut += lb_flow_visit_wait(&b->visit);
	if (bans_awaits_takeover(job, bans_cut))
		return;
	if (b->is_new || b->cut)
		lb_info("%s: banned by lbctl in %s%s%s%s; %s cut",
			lb_prefix_format(&b->ban.prefix, prefix),
			b->ban.rule ? "rule " : "all rules", b->ban.rule ?: "",
			b->ban.by ? ", owner " : "", b->ban.by ?: "", LB_COUNTED(b->cut, "flow"));
	reply = bans_row_of(&b->ban, b->ban.until_ms - job->request.for_ms);
	(void)json_object_set_new(reply, "new", json_boolean(b->is_new));
	(void)json_object_set_new(reply, "cut", json_integer((json_int_t)b->cut));
	bans_answer(job, reply);
}

static void bans_cut(struct lb_admin_job *job)
{
	struct banning *b = job->work;
	struct lb_flow_visitor cutter = lb_bans_cutter(job->opts->service, &b->ban.prefix);

	cutter.arg = b;
	lb_admin_job_defer(job, bans_on_cut);
	lb_flow_visit_start(&b->visit, job->opts->stores, cutter, bans_on_visited);
}

static void bans_refuse(struct lb_admin_job *job, int err)
{
	char why[LB_ADMIN_WHY_MAX];

	if (err == -ENOSPC)
		(void)snprintf(why, sizeof(why), "there are %u bans, and no more are possible",
			       LB_BANS_MAX);
	else
		(void)snprintf(why, sizeof(why), "cannot add the ban: %s", strerror(-err));
	lb_admin_job_refuse(job, why);
}

void lb_admin_answer_ban(struct lb_admin_job *job)
{
	const struct lb_admin_request *r = &job->request;
	struct banning *b;
	int added;

	if (r->rule && !bans_has_rule(job->opts->service, r->rule)) {
		lb_admin_job_refuse(job, "no such rule");
		return;
	}
	b = lb_admin_job_work(job, sizeof(*b), bans_drop_banning);
	if (!b)
		return;
	b->job = job;
	b->ban =
		(struct lb_ban){r->prefix, r->rule,
				r->for_ms ? lb_clock_real_ms() + r->for_ms : LB_BAN_FOREVER, r->by};
	added = lb_bans_add(job->opts->service, &b->ban);
	if (added < 0) {
		bans_refuse(job, added);
		return;
	}
	b->is_new = added;
	bans_cut(job);
}

/* --- unban ------------------------------------------------------------------------------------ */

static bool bans_describe(void *arg, const struct lb_ban *ban)
{
	json_t **row = arg;

	*row = bans_row_of(ban, lb_clock_real_ms());
	return true;
}

/* Describes a ban that still covers the request's prefix, or returns NULL. */
static json_t *bans_remaining(const struct lb_admin_job *job)
{
	struct lb_ban_list *list = lb_bans_list(job->opts->service);
	const struct lb_admin_request *r = &job->request;
	uint64_t now_ms = lb_clock_real_ms();
	json_t *row = NULL;

	/* A ban in all rules says more than a longer one in a single rule. */
	if (!lb_ban_list_find(list, &r->prefix, r->rule, now_ms, bans_describe, (void *)&row) &&
	    !r->rule)
		(void)lb_ban_list_find(list, &r->prefix, LB_BAN_ANY_RULE, now_ms, bans_describe,
				       (void *)&row);
	return row;
}

static void bans_on_lifted(struct lb_admin_job *job)
{
	const struct lb_admin_request *r = &job->request;
	const size_t *lifted = job->work;
	char prefix[LB_PREFIX_STR_MAX];

	if (bans_awaits_takeover(job, bans_on_lifted))
		return;
	bans_answer(job,
		    json_pack("{s:s,s:s?,s:s?,s:I,s:o?}", "prefix",
			      lb_prefix_format(&r->prefix, prefix), "rule", r->rule, "by", r->by,
			      "lifted", (json_int_t)*lifted, "still", bans_remaining(job)));
}

/* The rule need not exist: its bans stay when a reload removes it. */
void lb_admin_answer_unban(struct lb_admin_job *job)
{
	const struct lb_admin_request *r = &job->request;
	size_t *lifted = lb_admin_job_work(job, sizeof(*lifted), NULL);
	char prefix[LB_PREFIX_STR_MAX];

	if (!lifted)
		return;
	*lifted = lb_bans_unban(job->opts->service, &r->prefix, r->rule, r->by);
	if (*lifted)
		lb_info("%s: unbanned by lbctl%s%s%s%s", lb_prefix_format(&r->prefix, prefix),
			r->rule ? " in rule " : "", r->rule ?: "", r->by ? ", owner " : "",
			r->by ?: "");
	bans_on_lifted(job);
}

/* --- bans ------------------------------------------------------------------------------------- */

struct listing {
	struct lb_admin_job *job;
	uint64_t now_ms;
	size_t matched;
};

static bool bans_is_wanted(const struct lb_admin_request *r, const struct lb_ban *ban)
{
	if (r->rule && ban->rule && strcmp(r->rule, ban->rule) != 0)
		return false;
	return !r->by_client || lb_prefix_contains(&ban->prefix, &r->client) ||
	       lb_prefix_contains(&r->client, &ban->prefix);
}

static bool bans_list_one(void *arg, const struct lb_ban *ban)
{
	struct listing *l = arg;
	const struct lb_admin_request *r = &l->job->request;

	if (ban->until_ms > l->now_ms && bans_is_wanted(r, ban) && l->matched++ < r->limit)
		lb_admin_text_add(&l->job->reply, bans_row_of(ban, l->now_ms));
	return true;
}

void lb_admin_answer_bans(struct lb_admin_job *job)
{
	struct listing l = {.job = job, .now_ms = lb_clock_real_ms()};
	struct lb_service *s = job->opts->service;
	const char *rule = job->request.rule;

	if (rule && !bans_has_rule(s, rule) && !lb_bans_count(s, rule)) {
		lb_admin_job_refuse(job, "no such rule");
		return;
	}
	lb_admin_text_begin(&job->reply, NULL);
	lb_admin_text_begin_list(&job->reply, "bans");
	lb_ban_list_each(lb_bans_list(s), bans_list_one, &l);
	lb_admin_text_end_list(&job->reply);
	lb_admin_text_add_member(&job->reply, "matched", json_integer((json_int_t)l.matched));
	lb_admin_text_end(&job->reply);
	lb_admin_job_end(job);
}
