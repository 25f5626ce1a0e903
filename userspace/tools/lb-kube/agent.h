/* SPDX-License-Identifier: MIT */
/* Puts the Services of the store in force on this host. It needs no API for that. */
#ifndef LB_TOOLS_KUBE_AGENT_H
#define LB_TOOLS_KUBE_AGENT_H

#include "tools/lb-kube/blocks.h"
#include "tools/lb-kube/claims.h"
#include "tools/lb-kube/daemon.h"
#include "tools/lb-kube/network.h"
#include "tools/lb-kube/output.h"

struct lb_kube_agent {
	struct lb_kube_store *store;
	struct lb_kube_claims claims;
	struct lb_kube_output output;
	struct lb_kube_network network;
	struct lb_kube_blocks blocks;
	bool absent;    /* the daemon was, when it was last asked */
	bool pending;   /* the daemon has not confirmed the output */
	char *in_force; /* the last output that it has confirmed */
	char *ids;      /* what lb-announce was last told */
	bool has_blocks;
	bool scan; /* the sockets of the host have to be read again */
	uint64_t ready_until_ms;
	uint64_t apply_ms, probe_ms, review_ms; /* when each is next due */
	char *trouble;                          /* the last one in the log; NULL: all is well */
};

/* 0, or -errno after a line in the log. Close it in both cases. */
int lb_kube_agent_open(struct lb_kube_agent *a, struct lb_kube_store *store);
void lb_kube_agent_close(struct lb_kube_agent *a);
/* Call it only when the store is complete. It waits for the daemon's reload. */
void lb_kube_agent_run(struct lb_kube_agent *a);
/* At the end of the process: removes the pool's addresses if no daemon needs them. */
void lb_kube_agent_stop(struct lb_kube_agent *a);
/* Whether the daemon takes clients. */
bool lb_kube_agent_is_ready(const struct lb_kube_agent *a);

#endif
