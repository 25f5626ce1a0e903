/* SPDX-License-Identifier: MIT */
/* See change.h. */
#include "admin/change.h"

#include <string.h>

#include "admin/commands.h"
#include "backend/failover/backends.h"
#include "backend/failover/drain.h"
#include "base/cleanup.h"
#include "service/bans.h"
#include "service/changes.h"
#include "service/service.h"

/* Time between two looks at a takeover that is under way. */
#define TRANSIT_MS 20u

bool lb_admin_warn(json_t *head, const char *text)
{
	json_t *all = json_object_get(head, "warnings");

	if (!all && json_object_set_new(head, "warnings", all = json_array()))
		return true;
	for (size_t i = 0; i < json_array_size(all); i++)
		if (!strcmp(json_string_value(json_array_get(all, i)), text))
			return false;
	(void)json_array_append_new(all, json_string(text));
	return true;
}

struct lb_drain_terms lb_admin_terms_of(const struct lb_admin_job *job)
{
	const struct lb_admin_request *r = &job->request;

	_Static_assert(LB_ADMIN_NEVER == LB_DRAIN_NEVER, "a request's value is the drain's");
	/* NOLINTNEXTLINE(misc-redundant-expression): they are meant to be equal */
	_Static_assert(LB_ADMIN_NO_DEADLINE == LB_DRAIN_OPEN, "a request's value is the drain's");
	return (struct lb_drain_terms){r->deadline_ms, r->close_idle_ms, r->wait_ms};
}

void lb_admin_tell_silence(const struct lb_admin_job *job, const struct lb_target *t, json_t *row)
{
	struct lb_drain_report r;
	bool closes;

	if (!t->one || !lb_drain_report(lb_backends_drains(job->opts->backends), t->one, &r))
		return;
	closes = !lb_config_is_udp(t->rule->config) && r.silence_ms != LB_DRAIN_NEVER &&
		 r.silence_ms != LB_DRAIN_ENDS;
	(void)json_object_set_new(row, "close_idle_ms",
				  closes ? json_integer((json_int_t)r.silence_ms) : json_null());
}

static void change_run_there(void *arg)
{
	struct lb_admin_job *job = arg;

	job->there(job);
	lb_admin_job_back(job);
}

void lb_admin_ask_backends(struct lb_admin_job *job, void (*there)(struct lb_admin_job *job),
			   void (*next)(struct lb_admin_job *job))
{
	job->there = there;
	lb_admin_job_defer(job, next);
	if (!lb_backends_post(job->opts->backends, change_run_there, job))
		return;
	lb_admin_job_undefer(job);
	lb_admin_job_refuse(job, "out of memory");
}

/* Answers with job->head when it is known which daemon serves. */
static void change_answer(struct lb_admin_job *job)
{
	struct lb_service *s = job->opts->service;

	if (job->client && lb_bans_are_in_transit(s) && !lb_service_is_draining(s)) {
		lb_admin_job_wait(job, TRANSIT_MS, change_answer);
		return;
	}
	if (lb_service_successor(s))
		(void)json_object_set_new(job->head, "left", json_true());
	lb_admin_job_answer(job, LB_TAKE_PTR(job->head));
}

void lb_admin_job_answer_saved(struct lb_admin_job *job, json_t *head)
{
	char problem[LB_CHANGES_PROBLEM_MAX];

	job->head = head;
	if (!lb_changes_save(job->opts->service, problem))
		(void)lb_admin_warn(head, problem);
	change_answer(job);
}

static void change_on_back(struct lb_admin_job *job)
{
	char problem[LB_CHANGES_PROBLEM_MAX];

	if (!job->reply.len && !job->reply.failed) {
		lb_admin_job_answer_saved(job, LB_TAKE_PTR(job->head));
		return;
	}
	/* A command that is refused in the end may have changed something before. */
	(void)lb_changes_save(job->opts->service, problem);
	lb_admin_job_end(job);
}

void lb_admin_change_backends(struct lb_admin_job *job, void (*there)(struct lb_admin_job *job))
{
	job->head = job->head ?: json_object();
	if (job->head)
		lb_admin_ask_backends(job, there, change_on_back);
	else
		lb_admin_job_refuse(job, "out of memory");
}

void lb_admin_job_put_off(struct lb_admin_job *job)
{
	if (lb_service_successor(job->opts->service))
		lb_admin_job_refuse(job, LB_ADMIN_HANDED_OVER);
	else if (lb_service_is_draining(job->opts->service))
		lb_admin_job_refuse(job, LB_ADMIN_GOES_DOWN);
	else
		lb_admin_job_refuse(job, LB_ADMIN_IS_BUSY);
}
