/* SPDX-License-Identifier: MIT */
/* Not written yet: `lbctl explain`. */
#include "admin/job.h"

void lb_admin_answer_explain(struct lb_admin_job *job)
{
	lb_admin_job_refuse(job, "not written yet");
}
