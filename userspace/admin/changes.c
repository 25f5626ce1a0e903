/* SPDX-License-Identifier: MIT */
/* Not written yet: `lbctl changes`. */
#include "admin/job.h"

void lb_admin_answer_set(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}

void lb_admin_answer_edit(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}

void lb_admin_answer_changes(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}

void lb_admin_answer_revert(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}
