/* SPDX-License-Identifier: MIT */
/* Reports the problems of Services in the log and as Events, up to 20 a second. */
#ifndef LB_TOOLS_KUBE_EVENTS_H
#define LB_TOOLS_KUBE_EVENTS_H

#include "tools/lb-kube/api.h"
#include "tools/lb-kube/store.h"

struct lb_kube_events {
	struct lb_kube_request request;
	struct lb_kube_store *store;
	size_t turn;   /* index of the Service that was last looked at */
	json_t *event; /* the one that is under way, or has to be sent again */
};

void lb_kube_events_open(struct lb_kube_events *e, struct lb_kube_api *api,
			 struct lb_kube_store *store);
void lb_kube_events_close(struct lb_kube_events *e);
/* Only the <writer> reports problems that all hosts have. */
void lb_kube_events_run(struct lb_kube_events *e, bool writer);

#endif
