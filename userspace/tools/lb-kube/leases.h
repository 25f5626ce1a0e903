/* SPDX-License-Identifier: MIT */
/*
 * The Leases of one class. The Lease that is named after the class elects the *writer*, which alone
 * writes the status of Services. Each process also has a Lease of its own, which makes it a
 * *member* and describes its host.
 *
 * Invariants
 *  I1  No clocks are compared. A Lease expires when this process has seen no change for its time.
 *  I2  A writer gives up before its Lease can expire elsewhere: it counts a shorter time, from
 *      before it has sent the renewal.
 *  I3  Members expire by a clock that stands still while no Lease changes, as when the API is away.
 */
#ifndef LB_TOOLS_KUBE_LEASES_H
#define LB_TOOLS_KUBE_LEASES_H

#include "tools/lb-kube/store.h"
#include "tools/lb-kube/watch.h"

struct lb_kube_lease {
	struct lb_kube_request request;
	char *name;
	json_t *written; /* the answer to the last write; NULL: that has failed */
	uint64_t sent_ms;
};

struct lb_kube_leases {
	struct lb_kube_store *store; /* gets the members */
	struct lb_kube_watch watch;
	char *path, *selection;
	struct lb_kube_lease writer, own;
	uint64_t writer_seen_ms, writes_until_ms;
	bool ready, excluded; /* what the own Lease was last told */
	struct lb_kube_request removal;
	uint64_t clock_ms, changed_ms; /* the clock of I3, and the time of its last step */
	json_t *seen;                  /* member -> that clock at its last change */
};

void lb_kube_leases_open(struct lb_kube_leases *l, struct lb_kube_api *api,
			 struct lb_kube_store *store, uint64_t identity);
/* Waits up to two seconds to release the writer's Lease. Other requests must be idle. */
void lb_kube_leases_close(struct lb_kube_leases *l, bool ready);
/* <ready>: this host's daemon takes clients. <eligible>: this process could be the writer. */
void lb_kube_leases_run(struct lb_kube_leases *l, bool ready, bool eligible);
bool lb_kube_leases_is_writer(const struct lb_kube_leases *l);
/* Whether the store has this process as a member, and so all members that came before it. */
bool lb_kube_leases_has_joined(const struct lb_kube_leases *l);

#endif
