/* SPDX-License-Identifier: MIT */
/* See xdp.h. Also answers `lbctl xdp`. */
#include "admin/xdp.h"

#include "admin/job.h"
#include "base/cleanup.h"
#include "service/service.h"
#include "xdp/xdp.h"

static json_t *xdp_describe_interfaces(const struct lb_xdp_report *r)
{
	json_t *rows = json_array();

	for (size_t n = 0; n < r->view.interfaces_count; n++) {
		const struct lb_xdp_interface_view *i = &r->view.interfaces[n];
		bool off = i->at_xdp && r->why[0];

		json_array_append_new(rows, json_pack("{s:s,s:s,s:s}", "name", i->name, "hook",
						      i->at_xdp && !off ? "xdp" : "tc", "why",
						      off ? r->why : i->why));
	}
	return rows;
}

static json_t *xdp_describe_pairs(const struct lb_xdp_report *r)
{
	json_t *rows = json_array();

	for (size_t n = 0; n < r->view.pairs_count; n++) {
		const struct lb_xdp_pair_view *p = &r->view.pairs[n];
		uint64_t packets = lb_xdp_counts_packets(&r->counts, p->in, p->out);

		json_array_append_new(rows,
				      json_pack("{s:s,s:s,s:s,s:s,s:I}", "in", p->in, "out", p->out,
						"state", lb_xdp_pair_state_word(p->state), "why",
						p->why, "packets", (json_int_t)packets));
	}
	return rows;
}

json_t *lb_admin_xdp_status(struct lb_xdp *x)
{
	LB_AUTO(lb_xdp_report_free) struct lb_xdp_report *r = NULL;

	if (lb_xdp_report(x, &r))
		return NULL;
	return json_pack("{s:b,s:b,s:s,s:o,s:o}", "configured", r->configured, "enabled",
			 !r->why[0], "why", r->why, "interfaces", xdp_describe_interfaces(r),
			 "pairs", xdp_describe_pairs(r));
}

void lb_admin_answer_xdp(struct lb_admin_job *job)
{
	struct lb_xdp *x = lb_service_xdp(job->opts->service);

	if (job->request.to != LB_ADMIN_SWITCH_NONE)
		lb_xdp_switch(x, job->request.to == LB_ADMIN_SWITCH_ON);
	lb_admin_job_answer(job, json_pack("{s:o}", "xdp", lb_admin_xdp_status(x)));
}
