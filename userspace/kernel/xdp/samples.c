/* SPDX-License-Identifier: MIT */
/* See samples.h. */
#include "kernel/xdp/samples.h"

#include "base/log.h"
#include "kernel/xdp/program.h"
#include "xdp_trace.skel.h"

int lb_xdp_sample_table_open(struct lb_xdp_sample_table *t, const struct lb_xdp_program *p)
{
	int err = lb_mappings_add(&t->mappings, lb_xdp_program_map_fd(p, "lb_xdp_samples"),
				  LB_XDP_PAIRS_MAX * sizeof(*t->pairs), &t->pairs);
	struct xdp_trace *skel;
	char detail[256];

	if (err)
		return err;
	skel = LB_OBJECT_OPEN(&t->trace, xdp_trace);
	lb_object_share(&t->trace, lb_xdp_program_object(p));
	err = lb_object_load(&t->trace, NULL, detail, sizeof(detail)) ?: xdp_trace__attach(skel);
	t->refusals = !err;
	if (lb_object_explain("xdp_trace", err, detail, sizeof(detail))) {
		lb_info("xdp: drivers cannot be traced, so only TCP tries interfaces: %s", detail);
		lb_object_close(&t->trace);
	}
	return 0;
}

void lb_xdp_sample_table_close(struct lb_xdp_sample_table *t)
{
	lb_object_close(&t->trace);
	lb_mappings_close(&t->mappings);
	*t = (struct lb_xdp_sample_table){};
}
