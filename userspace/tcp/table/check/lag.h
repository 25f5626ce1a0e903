/* SPDX-License-Identifier: MIT */
/*
 * Helps an entry to catch up with its peers (lb/catch_up.h), and notices that it has to. The flow
 * table's thread only.
 */
#ifndef LB_TCP_TABLE_CHECK_LAG_H
#define LB_TCP_TABLE_CHECK_LAG_H

#include <stdint.h>

#include <lb/catch_up.h>
#include <lb/flow.h>

/* All zero: the flow was never checked. */
struct lb_graft_lag {
	uint32_t probed_s;
	uint32_t backend_packets; /* its came.packets before the last round */
	uint8_t rounds;           /* of probes since the entry became stale, or unsure */
	bool stale;               /* at the last round */
	uint8_t fin_probes;       /* see lb_graft_probe_closed() */
	bool begun;               /* <leg> is valid */
	uint32_t frozen_s;        /* when the entry last looked frozen; 0: it has moved since */
	struct lb_graft_lag_leg {
		uint32_t position; /* the stream's end plus its acknowledgement */
		uint32_t payload, packets;
		uint32_t alone; /* packets since the other peer's last one, without progress */
	} leg[2];
};

/* Whether the peers of an entry that lags are to be probed now. The pauses double each time. */
bool lb_graft_lag_is_due(const struct lb_graft *g, struct lb_graft_lag *lag, uint64_t now_ns);
/*
 * Makes both peers tell their numbers. That also repeats an acknowledgement that was lost with
 * another node, so the sender need not wait for its timeout. A peer that has gone sends a reset.
 * <awaits_accept>: the backend may have nothing but a SYN cookie.
 */
void lb_graft_lag_probe(const struct lb_graft *g, struct lb_graft_note *note,
			struct lb_graft_lag *lag, bool awaits_accept, uint64_t now_ns);
/*
 * Probes a peer that has closed, if the other one's FIN may have passed another node. It answers
 * with a reset if both have closed. True when a probe was sent.
 */
bool lb_graft_probe_closed(const struct lb_graft *g, const struct lb_graft_note *note,
			   struct lb_graft_lag *lag);
/*
 * Whether packets come while the entry's numbers stand still, as when another node forwards a part
 * of them. A stalled flow looks the same, so the answer is true once a minute at most. To be called
 * about once a second.
 */
bool lb_graft_looks_frozen(const struct lb_graft *g, struct lb_graft_lag *lag, uint64_t now_ns);

#endif
