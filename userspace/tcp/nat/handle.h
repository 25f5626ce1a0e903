/* SPDX-License-Identifier: MIT */
/* The inside of struct lb_nat_flows, for flows.c, ring.c and source.c. */
#ifndef LB_TCP_NAT_HANDLE_H
#define LB_TCP_NAT_HANDLE_H

#include <pthread.h>

#include "kernel/records.h"
#include "loop/doze.h"
#include "tcp/nat/claims.h"
#include "tcp/nat/flows.h"
#include "tcp/nat/timeouts.h"
#include "tcp/table/closed.h"

#define NAT_SECOND_NS 1000000000ull
/* Time between two looks, while many flows end and otherwise. */
#define NAT_BUSY_MS 20u
#define NAT_IDLE_MS 125u

/* A slice of the ring, which one worker has taken out. */
struct lb_nat_slice {
	uint32_t records_count, notices_count;
	struct lb_nat_record records[LB_RECORDS_SLICE];
	struct lb_nat_notice notices[LB_RECORDS_SLICE];
};

struct lb_nat_shard {
	struct lb_nat_flows *flows;
	struct lb_shard shard;
	struct lb_flow_source source;
	struct lb_account *account;
	lb_nat_admit_fn admit;
	struct lb_flow_table *table; /* NULL: stopped */
	/* flows.c */
	struct lb_timer look;
	struct lb_doze doze;
	uint64_t looked_ns, second_ns;
	uint32_t swept; /* entries of its share that the program has swept in this round */
	/* source.c */
	uint32_t prompts; /* since <second_ns> */
	/* ring.c */
	bool reads; /* between lb_nat_ring_start() and lb_nat_ring_stop() */
	struct lb_rotation_seat seat;
	struct lb_timer poll;
	struct lb_task rest; /* reads what a slice has left in the ring */
	uint32_t work;       /* records, notices and claims since <work_ns> */
	uint64_t work_ns;
	const struct lb_rule *waiting; /* clients wait there, and a flow has ended */
	struct lb_closed_clients closed;
	struct lb_nat_slice slice;
	struct lb_nat_timeouts timeouts;
};

struct lb_nat_flows {
	struct lb_nat *nat;
	struct lb_nat_backends *backends;
	struct lb_grafts *grafts;
	pthread_mutex_t lock; /* for reading the ring, and for <running> */
	uint32_t running;     /* shards that have started */
	uint64_t closed_ns; /* under <lock>: when the end of a client's connection was last read */
	struct lb_rotation rotation;
	/* These members are atomic. */
	uint64_t record_ns; /* when a flow last ended */
	uint64_t crowd_ns;  /* when the ring last had hundreds of items in a second */
	uint64_t busy_ns;   /* when there was last a flow, or the end of one */
	bool closed;        /* since the last poll, an end has come soon after another */
	bool uncounted;     /* no rule of the firewall counts open connections */
	bool polls;         /* ends do not wake the daemon up */
	uint32_t routings;  /* see lb_nat_flows_note_routes() */
	uint64_t routed_ns; /* flows that began later have these routes; 0: none is known to */
	/* For the thread that follows the host. */
	uint64_t stale;          /* LB_NAT_COUNT_STALE at its last look */
	uint64_t stale_until_ns; /* ports are claimed until then */
	/* The first shard's. */
	uint64_t lost;    /* LB_NAT_COUNT_LOST at the last warning */
	uint64_t warn_ns; /* when the next warning may come */
	/* Unused pages of these are never touched. */
	struct lb_nat_claims claims;
	struct lb_nat_shard shards[LB_SHARDS_MAX];
};

static inline uint64_t nat_now_ns(const struct lb_nat_shard *s)
{
	return lb_loop_now_ns(s->account->loop);
}

/* Sets a time that all shards share, with few writes to its cache line. */
static inline void nat_note_time(const struct lb_nat_shard *s, uint64_t *ns)
{
	if (__atomic_load_n(ns, __ATOMIC_RELAXED) < nat_now_ns(s))
		__atomic_store_n(ns, nat_now_ns(s), __ATOMIC_RELAXED);
}

/* Whether *ns, which other shards write too, is less than <length_ns> ago. */
static inline bool nat_is_recent(const struct lb_nat_shard *s, const uint64_t *ns,
				 uint64_t length_ns)
{
	return __atomic_load_n(ns, __ATOMIC_RELAXED) + length_ns > nat_now_ns(s);
}

/* A worker that has just got the turn, or flows to watch, may be used to rare looks. */
static inline void nat_look_soon(struct lb_nat_shard *s)
{
	if (s->look.due_ms > lb_loop_now_ms(s->account->loop) + NAT_BUSY_MS)
		lb_timer_start(s->account->loop, &s->look, NAT_BUSY_MS);
}

/* --- flows.c ---------------------------------------------------------------------------------- */

/* Ends the doze of all shards and flow tables. Any thread. */
void lb_nat_flows_wake(struct lb_nat_flows *f);
/* Counts a slice of what has ended: lb_flow_source.count_ended. */
bool lb_nat_shard_count_ended(struct lb_flow_source *source, uint32_t *slices);

/* --- ring.c ----------------------------------------------------------------------------------- */

void lb_nat_ring_init(struct lb_nat_shard *s);
void lb_nat_ring_start(struct lb_nat_shard *s);
void lb_nat_ring_stop(struct lb_nat_shard *s);
/* Reads one slice, also out of turn. True: more may wait, and another slice follows soon. */
bool lb_nat_ring_read(struct lb_nat_shard *s);
/* Finds out whether conntrack is in use. Any thread. */
void lb_nat_ring_follow_conntrack(struct lb_nat_flows *f);
/* If it is the turn of <s>, reads what has made no event. To be called at regular times. */
void lb_nat_ring_look(struct lb_nat_shard *s);
/* Lets all waiting clients look for a slot again. The first shard only. */
void lb_nat_ring_serve_queues(struct lb_nat_shard *s);

/* --- rescue.c --------------------------------------------------------------------------------- */

/* Answers LB_NAT_NOTICE_HELD. */
void lb_nat_rescue(struct lb_nat_shard *s, uint32_t entry);

/* --- source.c --------------------------------------------------------------------------------- */

void lb_nat_source_init(struct lb_nat_shard *s);

#endif
