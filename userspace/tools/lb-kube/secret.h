/* SPDX-License-Identifier: MIT */
/*
 * Copies the cluster's key from a Secret to the file that the daemon reads. The first process that
 * finds the Secret empty puts a random key into it.
 */
#ifndef LB_TOOLS_KUBE_SECRET_H
#define LB_TOOLS_KUBE_SECRET_H

#include "tools/lb-kube/api.h"

struct lb_kube_secret {
	struct lb_kube_request request;
	json_t *empty; /* the Secret, while it has to get a key */
	bool done;     /* the file is written, or there is no Secret to copy */
};

void lb_kube_secret_open(struct lb_kube_secret *s, struct lb_kube_api *api);
void lb_kube_secret_close(struct lb_kube_secret *s);
void lb_kube_secret_run(struct lb_kube_secret *s);

#endif
