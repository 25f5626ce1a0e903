/* SPDX-License-Identifier: MIT */
/*
 * Detects a grafted flow that is stalled, whatever the cause: one peer sends the same data again
 * and again, and nothing is acknowledged. The flow table's thread only.
 */
#ifndef LB_TCP_TABLE_CHECK_STALL_H
#define LB_TCP_TABLE_CHECK_STALL_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/graft.h>

#include "tcp/table/check/loss.h"

/* The burst of probes that tells LB_GRAFT_LOST from a network that loses packets of all kinds. */
enum lb_graft_burst { LB_GRAFT_BURST_DUE, LB_GRAFT_BURST_SENT, LB_GRAFT_BURST_COUNTED };

/* State of a flow with unacknowledged data. Without such data all members but <loss> are zero. */
struct lb_graft_stall {
	uint32_t since_ms; /* last progress of the flow; 0: nothing is unacknowledged */
	struct lb_graft_stall_leg {
		uint32_t seq_end, ack_max;
		uint32_t packets; /* leg[].came.packets at <since_ms> */
		uint32_t looked;  /* leg[].came.packets at the last check */
		uint32_t answers; /* packets without payload since the first probe */
		uint32_t payload; /* leg[].came.payload at the last check */
		uint8_t repeats;  /* checks that found payload again, and no progress */
		uint8_t probes;
		uint8_t unanswered; /* probes before the first answer, when the network was down */
		uint8_t enough; /* repeats of the other peer that prove a loss; 0: no answer yet */
	} leg[2];
	bool told;     /* a silent host was reported */
	uint8_t deaf;  /* the leg whose peer seems to receive only our packets */
	uint8_t burst; /* enum lb_graft_burst */
	bool modest;   /* probes have a size that fits every path */
	struct lb_graft_loss loss;
};

enum lb_graft_stall_cause {
	LB_GRAFT_FLOWS,       /* the flow is not stalled, or not for long */
	LB_GRAFT_LOST,        /* both hosts answer us, and get no packets from each other */
	LB_GRAFT_HOST_SILENT, /* a host does not answer us either; reported once */
	LB_GRAFT_KEY_GONE,    /* a key is missing in the table, so packets do not find the flow */
	LB_GRAFT_LOSSY,      /* the flow loses many packets where ours arrive, and makes progress */
	LB_GRAFT_UNFINISHED, /* in SPLIT, our socket's bytes do not reach a peer that is alive */
	LB_GRAFT_CAUSES_
};

/* Checks a living flow, about once a second. May send a probe. */
enum lb_graft_stall_cause lb_graft_check_stalled(const struct lb_graft *g, struct lb_graft_stall *s,
						 uint64_t now_ns);

/* After that check: whether the flow has made no progress since the one before. */
static inline bool lb_graft_stall_lasts(const struct lb_graft_stall *s, uint64_t now_ns)
{
	return s->since_ms && s->since_ms != ((uint32_t)(now_ns / 1000000) | 1);
}

/* After LB_GRAFT_LOST: how many probes the network has lost since the peer first answered. */
uint32_t lb_graft_stall_lost_probes(const struct lb_graft *g, const struct lb_graft_stall *s);
/* After LB_GRAFT_LOST: sends the burst, which takes some 3 milliseconds. */
void lb_graft_stall_send_burst(const struct lb_graft *g, struct lb_graft_stall *s);
/*
 * After the burst and another LB_GRAFT_LOST: whether chance is ruled out. If a probe was lost, the
 * flow first gets more time. If many were, nothing is ever proven.
 */
bool lb_graft_stall_is_proven(const struct lb_graft *g, struct lb_graft_stall *s);

#endif
