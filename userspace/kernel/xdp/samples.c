/* SPDX-License-Identifier: MIT */
/* See samples.h. */
#include "kernel/xdp/samples.h"

#include <errno.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "kernel/libbpf_log.h"
#include "kernel/mapping.h"
#include "kernel/object.h"
#include "kernel/xdp/program.h"
#include "xdp_trace.skel.h"

static int samples_trace(struct xdp_trace *skel, const struct lb_xdp_program *p, char *detail,
			 size_t size)
{
	int err = bpf_map__reuse_fd(skel->maps.lb_xdp_samples,
				    lb_xdp_program_map_fd(p, "lb_xdp_samples"));

	if (!err)
		err = bpf_map__reuse_fd(skel->maps.lb_xdp_latest,
					lb_xdp_program_map_fd(p, "lb_xdp_latest"));
	if (!err)
		err = lb_object_load(skel->skeleton, detail, size);
	return err ? err : xdp_trace__attach(skel);
}

int lb_xdp_sample_table_open(struct lb_xdp_sample_table *t, const struct lb_xdp_program *p)
{
	int err = lb_mapping_open(lb_xdp_program_map_fd(p, "lb_xdp_samples"), LB_XDP_PAIRS_MAX,
				  sizeof(*t->pairs), (void **)&t->pairs);
	char detail[256] = "";

	if (err)
		return err;
	lb_libbpf_log_start();
	t->refusals = xdp_trace__open();
	err = t->refusals ? samples_trace(t->refusals, p, detail, sizeof(detail)) : -ENOMEM;
	if (err) {
		lb_object_explain("xdp_trace", err, detail, sizeof(detail));
		lb_log(LB_LOG_INFO,
		       "xdp: drivers cannot be traced, so only TCP tries interfaces: %s", detail);
		xdp_trace__destroy(LB_TAKE_PTR(t->refusals));
	}
	return 0;
}

void lb_xdp_sample_table_close(struct lb_xdp_sample_table *t)
{
	xdp_trace__destroy(LB_TAKE_PTR(t->refusals));
	lb_mapping_close(LB_TAKE_PTR(t->pairs), LB_XDP_PAIRS_MAX, sizeof(*t->pairs));
}
