/* SPDX-License-Identifier: MIT */
/*
 * Tells whether forwarded packets are lost while the daemon's own packets arrive. A flow that sends
 * much of its data again may just have a bad network. Then the daemon's packets to the same peers
 * are lost as well, at the same time. The flow table's thread only.
 */
#ifndef LB_TCP_TABLE_CHECK_LOSS_H
#define LB_TCP_TABLE_CHECK_LOSS_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/graft.h>

/* What a flow had sent at the last check. All zero: the flow was never checked. */
struct lb_graft_loss {
	struct lb_graft_loss_leg {
		uint32_t packets, payload, seq_end; /* of lb_graft_leg, at the last check */
	} leg[2];
	uint32_t excused_ms; /* when a comparison last found nothing; 0: never */
	uint8_t lossy;       /* checks in a row that found much data sent again */
	bool told;           /* a loss of forwarded packets alone was found */
};

/*
 * Checks a living flow, about once a second. True: it sends so much again that one should compare.
 */
bool lb_graft_check_lossy(const struct lb_graft *g, struct lb_graft_loss *l, uint64_t now_ns);

/* One comparison. It sends packets of our own to both peers. */
struct lb_graft_compare {
	struct lb_graft *g; /* NULL: no comparison is running */
	uint64_t begun_ns, slice_ns;
	struct lb_graft_compare_leg {
		uint64_t sent_ns; /* when our last packet was sent; 0: none was sent yet */
		uint32_t sent, lost;
		uint32_t slice_waits; /* steps of this slice that found our packet unanswered */
		struct lb_graft_loss_leg step, slice; /* at the last step; at the slice's start */
		uint32_t repeats; /* steps that found acknowledged data sent again */
		bool awaits;      /* at the last step, its peer had unacknowledged data */
	} leg[2];
	uint32_t slice_sent;
	/* How many of our packets would be lost if they fared like the flow's, in thousandths. */
	uint32_t expected;
	bool moved; /* the flow has sent new data meanwhile */
};

#define LB_GRAFT_COMPARE_STEP_MS 10u

enum lb_graft_compare_result {
	LB_GRAFT_COMPARES, /* there is no result yet */
	LB_GRAFT_ALIKE,    /* our packets are lost too, or it is impossible to tell */
	LB_GRAFT_WORSE,    /* many of the flow's packets are lost, and hardly any of ours */
	LB_GRAFT_CUT_OFF,  /* a peer receives nothing from the other one, and answers us */
};

void lb_graft_compare_begin(struct lb_graft_compare *c, struct lb_graft *g, uint64_t now_ns);
/*
 * Goes on with the comparison, every LB_GRAFT_COMPARE_STEP_MS. Any result but LB_GRAFT_COMPARES
 * ends it.
 */
enum lb_graft_compare_result lb_graft_compare_step(struct lb_graft_compare *c, uint64_t now_ns);

#endif
