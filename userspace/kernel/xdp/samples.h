/* SPDX-License-Identifier: MIT */
/* The samples of a struct lb_xdp_program (lb/xdp_samples.h), and the programs that mark them. */
#ifndef LB_KERNEL_XDP_SAMPLES_H
#define LB_KERNEL_XDP_SAMPLES_H

#include <lb/xdp_samples.h>

#include "kernel/object.h"

struct lb_xdp_program;

struct lb_xdp_sample_table {
	struct lb_xdp_samples *pairs; /* by lb_xdp_pair() */
	bool refusals;                /* false: tracing is not allowed, so no sample is `refused` */
	struct lb_object trace;
	struct lb_mappings mappings;
};

/* <t> is all zero. 0 or -errno; lb_xdp_sample_table_close() may follow either. */
int lb_xdp_sample_table_open(struct lb_xdp_sample_table *t, const struct lb_xdp_program *p);
void lb_xdp_sample_table_close(struct lb_xdp_sample_table *t);

#endif
