/* SPDX-License-Identifier: MIT */
/* Writes the promises of grants.h into the status of Services, while this process is the writer. */
#ifndef LB_TOOLS_KUBE_WRITER_H
#define LB_TOOLS_KUBE_WRITER_H

#include "tools/lb-kube/store.h"
#include "tools/lb-kube/watch.h"

#define LB_KUBE_WRITES_MAX 8 /* at a time */

struct lb_kube_writer {
	struct lb_kube_store *store;
	struct lb_kube_watch *services;
	bool elected;
	unsigned int old_lists; /* of <services> at the election */
	uint64_t decide_ms;     /* earliest time for the next decision */
	struct lb_kube_write {
		struct lb_kube_request request;
		struct lb_kube_store *store;
		json_t *object; /* the version of the Service that is written to */
	} writes[LB_KUBE_WRITES_MAX];
};

void lb_kube_writer_open(struct lb_kube_writer *w, struct lb_kube_store *store,
			 struct lb_kube_watch *services);
void lb_kube_writer_close(struct lb_kube_writer *w);
void lb_kube_writer_run(struct lb_kube_writer *w, bool elected);

#endif
