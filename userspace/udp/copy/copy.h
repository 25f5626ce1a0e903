/* SPDX-License-Identifier: MIT */
/*
 * How UDP flows go on at another node (flow/copy.h).
 *
 *   put.c      which flows are copied, and when
 *   park.c     a flow whose source has gone waits for the node that gets the source
 *   inherit.c  continues the flow of a copy, or forgets one that another node has now
 *   record.c   the format of a copy
 *   reserved.c keeps new flows from the ports of flows that are still to be inherited
 *
 * Without a sink nothing here touches a struct lb_udp_copied, so those take no memory.
 */
#ifndef LB_UDP_COPY_COPY_H
#define LB_UDP_COPY_COPY_H

#include "udp/copy/record.h"
#include "udp/internal.h"

/* What the daemon knows of the copies of an open flow. It is zero for all other entries. */
struct lb_udp_copied {
	uint64_t put_ms;        /* when the sink last took a copy; 0: never */
	uint64_t put_datagrams; /* of both legs, in that copy */
	bool is_busy;           /* it has had datagrams since, at its last visit */
	/* By leg: what other daemons have counted. The rest is the work of this one. */
	struct lb_udp_traffic known[2];
	uint64_t arrived_ms; /* when it was inherited, or its source returned; 0: never */
	/* With lb_udp_entry.is_parked. */
	uint64_t parked_ms;
	uint64_t first_drop_ms, last_drop_ms; /* of a run of its client's datagrams; 0: none */
};

static inline struct lb_copy_sink *lb_udp_sink(const struct lb_udp *u)
{
	return u->opts.account->copies;
}

static inline struct lb_udp_copied *lb_udp_copied_of(const struct lb_udp_entry *e)
{
	return &e->udp->common->copied[lb_udp_number(e)];
}

static inline struct lb_udp_traffic lb_udp_traffic_of(const struct lb_udp_flow *f, unsigned int leg)
{
	return (struct lb_udp_traffic){__atomic_load_n(&f->side[leg].bytes, __ATOMIC_RELAXED),
				       __atomic_load_n(&f->side[leg].datagrams, __ATOMIC_RELAXED)};
}

/* --- put.c ------------------------------------------------------------------------------------ */

/* The id of the flow for lbctl and the log. With a sink it is that of its copies, on all nodes. */
uint64_t lb_udp_id(const struct lb_udp_entry *e);
/* Whether another node could continue the open flow <e>, and the sink wants its copy. */
bool lb_udp_copy_is_wanted(const struct lb_udp_entry *e);
/* Call this about once a second for each open flow. */
void lb_udp_copy_visit(struct lb_udp_entry *e);
/* The open flow <e> comes from an earlier daemon of this node. */
void lb_udp_copy_adopt(struct lb_udp_entry *e);
/* The flow of <e> ends. The sink hears of that if the flow has a stamp. */
void lb_udp_copy_end(struct lb_udp_entry *e);
/* The functions of struct lb_flow_store_ops. */
bool lb_udp_can_copy(const struct lb_flow_ref *ref);
bool lb_udp_copy(const struct lb_flow_ref *ref, struct lb_copy *ret);

/* --- park.c ----------------------------------------------------------------------------------- */

/*
 * A flow is *parked* while its source is gone and another node may continue it. It forwards
 * nothing, so its last copy has all its bytes. No timeout or error ends it, because the other node
 * writes its log line.
 */

/* Parks the open flow <e> or ends that, as its source demands. Returns whether it is parked. */
bool lb_udp_park(struct lb_udp_entry *e, enum lb_udp_look look);
/* Whether a datagram from <leg> of the parked flow <e> is dropped: the source is still gone. */
bool lb_udp_park_drops(struct lb_udp_entry *e, unsigned int leg);
/* Whether the parked flow <e> has waited in vain, and must end. */
bool lb_udp_park_is_over(const struct lb_udp_entry *e);
/* The open flow <e> goes on here, and this node has not seen its datagrams for <unseen_ms>. */
void lb_udp_arrive(struct lb_udp_entry *e, uint64_t unseen_ms);
/* Whether that was some seconds ago at most. */
bool lb_udp_has_just_arrived(const struct lb_udp_entry *e);
/* Whether the open flow <e> has just arrived, or would be parked now. */
bool lb_udp_is_between_nodes(const struct lb_udp_entry *e);

/* --- inherit.c -------------------------------------------------------------------------------- */

/* The functions of struct lb_flow_store_ops. */
int lb_udp_inherit(struct lb_flow_store *store, const struct lb_copy *copy);
int lb_udp_forget(struct lb_flow_store *store, const struct lb_copy *copy);

#define LB_UDP_FORGOTTEN_SLOTS 65536u
/*
 * Whether a shard has just forgotten the flow of this client's key. Datagrams that were waiting in
 * a listener's socket by then must not begin a new flow, which would take the client from the heir.
 */
bool lb_udp_is_forgotten(const struct lb_udp *u, const struct lb_udp_key *client);

#endif
