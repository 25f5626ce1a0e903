/* SPDX-License-Identifier: MIT */
/*
 * Counters of each worker and rule. Only the worker writes them, and any thread may read them:
 * relaxed atomics, so a reader sees each value whole. The access-log line of a flow is in
 * flow_line.h.
 */
#ifndef LB_ACCOUNT_ACCOUNT_H
#define LB_ACCOUNT_ACCOUNT_H

#include <stddef.h>
#include <stdint.h>

#include "account/line.h"
#include "backend/times.h"
#include "forward/carrier.h"

struct lb_backend;
struct lb_session;

/* Upper bounds of the duration histogram, milliseconds; one more bucket catches the rest. */
#define LB_DURATION_BUCKETS 10
extern const uint64_t lb_duration_bounds_ms[LB_DURATION_BUCKETS];

/* How a TLS handshake ended. */
enum lb_handshake {
	LB_HANDSHAKE_FULL,
	LB_HANDSHAKE_RESUMED,
	LB_HANDSHAKE_FAILED,
	LB_HANDSHAKE_MAX_
};

/* All members are uint64_t: lb_account_add() relies on it. */
struct lb_counters {
	uint64_t connections; /* accepted */
	uint64_t active;
	uint64_t bytes[2]; /* client to backend, backend to client; open flows included */
	uint64_t carrier_bytes[LB_CARRIER_MAX_];
	uint64_t flows[LB_CARRIER_MAX_]; /* ended flows, by their last carrier */
	uint64_t whys[LB_WHY_MAX_];      /* ended flows, by the reason for no faster carrier */
	uint64_t ends[LB_REASON_MAX_];
	uint64_t promotions[LB_CARRIER_MAX_];      /* from relay, by the new carrier */
	uint64_t connect_failures;                 /* failed attempts to connect, not flows */
	uint64_t unlogged;                         /* refusals without a line in the access log */
	uint64_t handshakes[2][LB_HANDSHAKE_MAX_]; /* TLS handshakes, by leg */
	uint64_t ktls[2];                          /* connections with kTLS, by leg */
	uint64_t durations[LB_DURATION_BUCKETS + 1];
	uint64_t duration_sum_ms;
	uint64_t connects[LB_CONNECT_BUCKETS + 1]; /* successful connects, by duration */
	uint64_t connect_sum_us;
	uint64_t first_bytes[LB_FIRST_BYTE_BUCKETS + 1]; /* by time to the backend's first byte */
	uint64_t first_byte_sum_us;
	uint64_t bandwidth_waits[2]; /* how often a flow had to wait for bandwidth, by direction */
	uint64_t bandwidth_wait_ns[2]; /* duration of these waits, by direction */
	/* For service/path_watch.c. The next daemon does not get these two. */
	uint64_t sessions;              /* <connections> that did not begin on the path `nat` */
	uint64_t nat_whys[LB_WHY_MAX_]; /* sessions that came to connect, by lb_session.nat_why */
	uint64_t open_sessions;         /* for the worker's accept stage */
};

/*
 * Ended flows of a worker, of all rules together. All members are uint64_t: lb_account_add_ends()
 * relies on it.
 */
struct lb_ends {
	uint64_t all;
	/*
	 * Flows that the daemon ended because of a drain or a command, by carrier. The last element
	 * counts flows that were not carried yet.
	 */
	uint64_t cut[LB_CARRIER_MAX_ + 1];
	uint64_t idle[LB_CARRIER_MAX_]; /* flows in <cut> that had been silent for seconds */
};

static inline void lb_count(uint64_t *counter, uint64_t n)
{
	__atomic_store_n(counter, *counter + n, __ATOMIC_RELAXED);
}

static inline uint64_t lb_count_read(const uint64_t *counter)
{
	return __atomic_load_n(counter, __ATOMIC_RELAXED);
}

/* Adds every counter of <from>, which its worker may be updating, to <to>. */
void lb_account_add(struct lb_counters *to, const struct lb_counters *from);
void lb_account_add_ends(struct lb_ends *to, const struct lb_ends *from);

/*
 * Adds what an open session has moved since the last call to the rule's counters of bytes and first
 * bytes. In the thread of the session's worker.
 */
void lb_account_fold(struct lb_session *s);
/*
 * Makes the final counts and writes the access-log line of a session that has just ended. Its
 * carrier must have stopped.
 */
void lb_account_end(struct lb_session *s, enum lb_reason reason);

/* Counts a successful connect to <b> that took <us> microseconds. */
void lb_account_count_connect(struct lb_counters *c, struct lb_backend *b, uint64_t us);
/*
 * These two count the backend's first byte, which came <us> microseconds after the connect. Call
 * each once per flow. They are separate because a graft of an earlier daemon may have lost its rule
 * or its backend.
 */
void lb_account_count_first_byte(struct lb_counters *c, uint64_t us);
void lb_account_count_backend_first_byte(struct lb_backend *b, uint64_t us);
/* Counts the end of a flow for its rule: reason and duration. */
void lb_account_count_end(struct lb_counters *c, enum lb_reason reason, uint64_t duration_ms);
/*
 * Counts the end of a flow for its worker. <carrier> is LB_CARRIER_MAX_ if the flow was not carried
 * yet.
 */
void lb_account_count_ends(struct lb_ends *e, unsigned int carrier, enum lb_reason reason);

#endif
