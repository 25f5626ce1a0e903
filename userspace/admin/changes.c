/* SPDX-License-Identifier: MIT */
/* Answers `changes`: what differs from the file. */
#include "service/changes.h"

#include "admin/job.h"
#include "service/service.h"

void lb_admin_answer_changes(struct lb_admin_job *job)
{
	struct lb_service *s = job->opts->service;
	json_t *head;

	if (job->request.rule && !lb_service_has_rule(s, job->request.rule)) {
		lb_admin_job_refuse(job, "no such rule");
		return;
	}
	head = lb_changes_list(s, job->request.rule);
	(void)json_object_update_missing_new(head, lb_changes_status(s));
	(void)json_object_del(head, "count");
	lb_admin_job_answer(job, head);
}
