/* SPDX-License-Identifier: MIT */
/* Not written yet: `lbctl bans`. */
#include "admin/job.h"

void lb_admin_answer_ban(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}

void lb_admin_answer_unban(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}

void lb_admin_answer_bans(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}
