/* SPDX-License-Identifier: MIT */
/* The file that lb.yaml includes. It is JSON with one rule a line, so a line names its rule. */
#ifndef LB_TOOLS_KUBE_OUTPUT_H
#define LB_TOOLS_KUBE_OUTPUT_H

#include "tools/lb-kube/store.h"

#define LB_KUBE_OUTPUT_FIRST_LINE 2 /* that of the first rule */

struct lb_kube_output {
	const struct lb_kube_store *store;
	int lock; /* keeps a second process off the file */
	/* It is the same after a restart, and differs between hosts and between the pods of one. */
	uint64_t identity;
	char *text;    /* what was last written */
	json_t *peers; /* for `cluster`. They never change, because a reload cannot apply that. */
};

/* Makes the folder. <running>: a daemon may have the peers of an earlier file. 0 or -errno. */
int lb_kube_output_open(struct lb_kube_output *out, const struct lb_kube_store *store,
			bool running);
void lb_kube_output_close(struct lb_kube_output *out);
/* Replaces the file if its text differs. Returns 1 if it has done so, 0, or -errno. */
int lb_kube_output_write(struct lb_kube_output *out);

/* A second file says that a daemon may start with the output. */
int lb_kube_output_mark_ready(const struct lb_kube_options *o);
bool lb_kube_output_is_ready(const struct lb_kube_options *o);

#endif
