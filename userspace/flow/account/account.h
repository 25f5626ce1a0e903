/* SPDX-License-Identifier: MIT */
/*
 * Counts flows and writes their lines to the access log, whatever path they take. Sessions, entries
 * of the flow table and records of the kernel all report here, so that they count alike.
 *
 * Each worker has an account. Only the worker writes its counters, and any thread may read them:
 * relaxed atomics, so a reader sees each value whole. No function blocks or allocates.
 */
#ifndef LB_ACCOUNT_ACCOUNT_H
#define LB_ACCOUNT_ACCOUNT_H

#include <stddef.h>
#include <stdint.h>

#include "backend/times.h"
#include "flow/account/line.h"
#include "loop/loop.h"
#include "rule/rule.h"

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

enum lb_udp_drop {
#define LB_UDP_DROP(symbol, word, help) LB_UDP_DROP_##symbol,
#include <lb/udp_drops.def>
#undef LB_UDP_DROP
	LB_UDP_DROP_MAX_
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
	uint64_t datagrams[2];         /* like <bytes>, for UDP */
	/* For service/path_watch.c. The next daemon does not get these two. */
	uint64_t sessions;              /* <connections> that did not begin on the path `nat` */
	uint64_t nat_whys[LB_WHY_MAX_]; /* sessions that a backend served, by lb_session.nat_why */
	uint64_t open_sessions;         /* for the worker's accept stage */
	uint64_t shared_connections; /* for service/withdraw.c: <connections> to a shared address */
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
	uint64_t idle[LB_CARRIER_MAX_];     /* flows in <cut> that had been silent for seconds */
	uint64_t dropped[LB_UDP_DROP_MAX_]; /* datagrams that the daemon did not forward */
};

struct lb_account {
	struct lb_loop *loop;
	struct lb_counters *counters; /* by rule index */
	struct lb_ends ends;
	/* Limits the lines for refused clients, so that a flood of them is no flood of lines. */
	struct lb_refusal_lines {
		uint64_t full_ns;  /* when a whole burst of lines may be written again */
		uint64_t unlogged; /* refusals without a line since the last line */
	} refusals;
	struct lb_copy_sink *copies; /* flow/copy.h; NULL: no other node keeps copies of flows */
	/* Whether <own> is one of `cluster.addresses`. NULL: there are none. */
	bool (*is_shared)(const struct lb_copy_sink *copies, const struct lb_addr *own);
	enum lb_log_format log_format;
	/* Writes a line to the access log; must not block. NULL: there is no access log. */
	void (*log_line)(struct lb_account *a, const char *line, size_t len);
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

/* Returns the counters of <rule>. The flows of an SNI route count for its rule. */
static inline struct lb_counters *lb_account_of(const struct lb_account *a,
						const struct lb_rule *rule)
{
	return &a->counters[lb_rule_whole(rule)->index];
}

/*
 * In these functions <rule> is the flow's rule or SNI route, and <b> its backend. Each is NULL when
 * it no longer exists: a flow of an earlier daemon may have lost both.
 */

/* Counts a new client of the rule, which has come to our address <own>. NULL: that is unknown. */
void lb_account_client(struct lb_account *a, const struct lb_rule *rule, const struct lb_addr *own);
/* Adds <flows>, 1 or -1, to the open flows of the rule. lb_account_end() subtracts one itself. */
void lb_account_open(struct lb_account *a, const struct lb_rule *rule, int64_t flows);
/* Adds <flows>, 1 or -1, to the open flows of <sni_route>. Does nothing if that is a rule. */
void lb_account_sni_route(struct lb_account *a, const struct lb_rule *sni_route, int64_t flows);
/*
 * Counts <count> connects that have failed, and reports them to passive health. Neither <rule> nor
 * <b> is NULL. For <client> see lb_rule.failed.
 */
void lb_account_failed(struct lb_account *a, const struct lb_rule *rule, struct lb_backend *b,
		       uint32_t count, uint64_t client);
/*
 * Counts a connect that found no way back (backend/source/way_back.h). Health checks are not told.
 */
void lb_account_unanswered(struct lb_account *a, const struct lb_rule *rule, struct lb_backend *b);
/* Counts a connect that has succeeded after <us> microseconds. */
void lb_account_connected(struct lb_account *a, const struct lb_rule *rule, struct lb_backend *b,
			  uint64_t us);
/* Counts the backend's first byte, which came <us> microseconds after the connect. */
void lb_account_first_byte(struct lb_account *a, const struct lb_rule *rule, struct lb_backend *b,
			   uint64_t us);
/* Counts bytes that <path> has moved, by direction. */
void lb_account_bytes(struct lb_account *a, const struct lb_rule *rule, struct lb_backend *b,
		      enum lb_carrier_id path, const uint64_t moved[2]);
/*
 * Counts the end of a flow whose bytes are counted, and writes its line. Reports the backend to
 * passive health if the end suggests that it fails. <r> needs no names.
 */
void lb_account_end(struct lb_account *a, const struct lb_rule *rule, struct lb_backend *b,
		    const struct lb_flow_record *r);

/*
 * Returns the id of a flow, made from its client's address and port and the time when it was
 * accepted. Never 0. A client's address and port can have several flows, to different listeners or
 * by PROXY headers, so the daemon takes that time from lb_loop_stamp_ns().
 */
uint64_t lb_flow_id(const struct lb_addr *client, uint64_t accept_ns);

#endif
