/* SPDX-License-Identifier: MIT */
/*
 * Hands open flows from one daemon to its successor, without cutting or stalling them:
 *
 *   old:  session --freeze--> struct lb_handover --encode--> bytes, and two descriptors
 *                                                                  |  (whatever carries them)
 *   new:  session <--resume-- struct lb_handover <--decode--  bytes, and two descriptors
 *
 * What is handed over is a plaintext flow that relay carries: both connections, the bytes that were
 * read from one and not yet written to the other, and what is known of the flow. A flow on sockmap
 * returns to relay first. The old daemon brings its totals up to date when it freezes the flow; the
 * new daemon counts from there on. Only the new daemon writes the access-log line, which covers the
 * whole flow. A grafted flow needs none of this: its tables are pinned.
 *
 * A waiter, a client in a queue, is handed over as its one connection. Nothing was read from it
 * but a PROXY header, so it goes through the stages after admission again, with the same timeout.
 *
 * Some flows are not handed over, and end in the old daemon: flows that speak TLS, or whose bytes
 * may skip TCP (same_host_bypass).
 *
 * While a flow is frozen, no daemon carries it, and its bytes wait in its sockets. When a takeover
 * fails, the old daemon resumes the flow itself. A flow must never resume twice: once the new
 * daemon may have resumed a record, the old daemon may only call lb_handover_forget() on it.
 *
 * Times are in ns of CLOCK_MONOTONIC: both daemons run on the same kernel.
 */
#ifndef LB_TCP_SESSION_HANDOVER_H
#define LB_TCP_SESSION_HANDOVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "base/list.h"
#include "flow/slots.h"
#include "tcp/session/walk.h"
#include "tcp/sockets/carrier.h"

struct lb_flow_env;
struct lb_rule;
struct lb_session;

/* Version of encoded records. A record of another version is refused. */
#define LB_HANDOVER_VERSION 1u
/* Size of an encoded record without its held bytes. */
#define LB_HANDOVER_HEAD_BYTES 896u
/* Size of the largest encoded record. */
#define LB_HANDOVER_BYTES_MAX (LB_HANDOVER_HEAD_BYTES + 2u * LB_HANDOVER_HELD_MAX)

/* "RULE/ROUTE" and "HOST:PORT" of any configuration fit. */
#define LB_HANDOVER_RULE_MAX    384u
#define LB_HANDOVER_BACKEND_MAX 272u

/* One direction of a flow: dir[i] leads from leg i, its source, to the other leg, its sink. */
struct lb_handover_direction {
	uint64_t bytes;     /* bytes that the sink's socket has taken */
	uint32_t held_size; /* bytes in <held>: read, and not yet taken by the sink */
	char *held;         /* on the heap; NULL: none */
	bool eof;           /* the source's FIN was read */
	bool shut;          /* the FIN was passed on to the sink */
};

/* One of the flow's two connections. The record owns the descriptor. */
struct lb_handover_leg {
	int fd;
	uint32_t lead_in;   /* bytes of a PROXY header that were read from the peer */
	uint32_t lead_out;  /* bytes of a PROXY header that were written to the peer */
	uint32_t throttled; /* receive window set for a bandwidth limit; 0: untouched */
	bool until_empty;   /* urgent data came, or a FIN or error that was not read yet */
};

/* The record of a frozen flow, on the heap. Whichever code holds it owns it. Any thread. */
struct lb_handover {
	struct lb_list node; /* for lists of the owner; in no list at first */
	struct lb_handover_leg leg[2];
	struct lb_handover_direction dir[2];
	char rule[LB_HANDOVER_RULE_MAX];       /* the rule's name; an SNI route is "RULE/ROUTE" */
	char backend[LB_HANDOVER_BACKEND_MAX]; /* the backend as lb.yaml writes it */
	struct lb_addr backend_addr;           /* the address that <backend> had */
	struct lb_addr client;
	bool client_named;  /* <client> is from a PROXY header */
	bool stalled;       /* already counted against its backend as stalled */
	bool first_counted; /* the time to the backend's first byte is in the counters */
	bool port_ours;     /* leg 1's port is from the backend's port allocator */
	uint32_t tries;
	uint8_t acceleration;  /* enum lb_acceleration */
	uint8_t why;           /* enum lb_why: why no faster carrier had the flow */
	uint64_t accept_ns;    /* time of accept; lbctl's flow id depends on it */
	uint64_t try_ns;       /* start of the connect that succeeded */
	uint64_t connected_ns; /* end of that connect */
	uint64_t start_ns;     /* when carrying began */
	uint64_t last_ns;      /* when the last payload was moved */
	uint64_t first_ns;     /* when the backend's first payload was moved; 0: never */
	/* Only a waiter has these three. lb_handover_encode() is not for waiters. */
	uint64_t wait_until_ms;     /* when the wait times out; 0: this is no waiter */
	struct lb_addr destination; /* in its PROXY header */
	bool has_slot;              /* it has a slot of its rule, and waits for a backend */
	/* See lb_handover_sweep.keeps_slots. The owner must release them; nothing here does. */
	struct lb_flow_slots slots;
};

/* --- the old daemon --------------------------------------------------------------------------- */

/* Whether <s> waits in a queue, and could do so in another daemon. */
bool lb_handover_is_waiter(const struct lb_session *s);
/* Whether <s> cannot be handed over once it is connected. */
bool lb_handover_never_moves(const struct lb_session *s);

/*
 * Takes the flow of <s> out of its worker. Returns 0 when the session is gone; the caller then owns
 * *ret. After these errors the flow goes on as before:
 *
 *   -EOPNOTSUPP  this flow can never be handed over
 *   -EAGAIN      not now: the flow is changing its carrier, or holds too many bytes. Try again. A
 *                busy flow on sockmap may need several tries, less than 100 ms apart
 *   -ENOMEM
 *
 * After -ECONNABORTED the flow has ended: it lost bytes on its way back from sockmap.
 *
 * In the worker's thread.
 */
int lb_handover_freeze(struct lb_session *s, struct lb_handover **ret);

/*
 * A sweep freezes all flows of a worker, a batch at a time. The event loop runs between two
 * batches. Flows that could not be frozen yet need another sweep. The worker's thread.
 */
struct lb_handover_sweep {
	struct lb_walk walk;
	/*
	 * Whether the new daemon would take the flow, by the names of its rule and backend. NULL:
	 * it takes any flow.
	 */
	bool (*wants)(void *arg, const struct lb_session *s);
	void *arg;
	bool keeps_slots; /* records get the flow's slots in the limits of its rule and backend */
};

/*
 * Begins a sweep. The caller has zeroed <walk> and filled in the rest. Every sweep must be ended
 * with lb_handover_sweep_end().
 */
void lb_handover_sweep_begin(struct lb_flow_env *env, struct lb_handover_sweep *sweep);
/*
 * Freezes up to <max> flows and appends them to <batch>. Returns how many, and sets *done when no
 * flow is left. One call looks at no more flows than an event-loop iteration has time for, so a
 * result of 0 does not mean the end.
 */
size_t lb_handover_sweep_next(struct lb_flow_env *env, struct lb_handover_sweep *sweep,
			      struct lb_list *batch, size_t max, bool *done);
void lb_handover_sweep_end(struct lb_handover_sweep *sweep);

/* --- between ---------------------------------------------------------------------------------- */

/* Returns the number of bytes that lb_handover_encode() will write. */
size_t lb_handover_size(const struct lb_handover *h);
/* Writes <h>, without its descriptors, into <buf>, which has lb_handover_size() bytes. */
void lb_handover_encode(const struct lb_handover *h, uint8_t *buf);
/*
 * Returns the size of the record that begins with the <size> bytes at <buf>. Returns 0 when these
 * are fewer than LB_HANDOVER_HEAD_BYTES, too few to tell; -EPROTO when they are no record of this
 * version.
 */
int64_t lb_handover_peek(const uint8_t *buf, size_t size);
/*
 * Decodes a record of <size> bytes. The descriptors in *ret are -1: the caller fills in those of
 * the two legs. Returns 0; -EPROTO when this is no valid and complete record; or -ENOMEM.
 */
int lb_handover_decode(const uint8_t *buf, size_t size, struct lb_handover **ret);

/*
 * Frees a record whose flow lives in another daemon, and closes this process's copies of the
 * descriptors. The peers notice nothing as long as another process has the descriptors. Does
 * nothing if *h is NULL.
 */
void lb_handover_forget(struct lb_handover **h);
/*
 * Frees a record whose flow no daemon will carry any more: both peers see a RST. Does nothing if *h
 * is NULL.
 */
void lb_handover_reset(struct lb_handover **h);

/* --- the new daemon --------------------------------------------------------------------------- */

/*
 * Returns the rule or SNI route in <rules> that <h> is a flow of. NULL: no rule has that name, or
 * the rule speaks TLS now, which only a waiter can begin. The flow then stays in the old daemon,
 * like a flow of a rule that a reload removes. The caller makes sure that <rules> do not change
 * while it uses the result.
 */
const struct lb_rule *lb_handover_rule(const struct lb_rule *rules, size_t count,
				       const struct lb_handover *h);
/*
 * Makes <h> a session of <rule>, which lb_handover_rule() has returned. Returns 0, and *h is freed.
 * The flow counts towards the limits of its client and its backend, even beyond them. If the
 * configuration no longer has the backend, the flow keeps it, like a backend that a reload has
 * removed. What has happened to the sockets since the freeze is noticed.
 *
 * Returns -errno with <h> unchanged when memory, epoll watches or buckets of a bandwidth limit run
 * out. In the thread of <env>'s worker.
 */
int lb_handover_resume(struct lb_flow_env *env, const struct lb_rule *rule, struct lb_handover **h);

#endif
