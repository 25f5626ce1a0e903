/* SPDX-License-Identifier: MIT */
/*
 * What the workers tell the cluster's thread: the sink of flow/copy.h, and the results of their
 * jobs. It all arrives in the order in which it has happened. That thread has a low priority, so no
 * function here takes a lock, or waits for another thread in any other way.
 */
#ifndef LB_COPIES_INBOX_H
#define LB_COPIES_INBOX_H

#include "base/addr.h"
#include "cluster/copies/packed.h"
#include "cluster/copies/replicator.h"
#include "loop/loop.h"

/* Beyond so many events put() refuses flows, and beyond so many updates of sticky clients these. */
#define LB_COPY_INBOX_MAX        65536u
#define LB_COPY_INBOX_STICKY_MAX 16384u
/* `cluster.addresses` and the sources. */
#define LB_COPY_INBOX_ADDRESSES_MAX (256u + LB_COPIES_SOURCES_MAX)

struct lb_copy_event {
	struct lb_copy_event *next;
	enum {
		LB_COPY_EVENT_PUT,
		LB_COPY_EVENT_END,
		LB_COPY_EVENT_JOB,
		LB_COPY_EVENT_VISITED
	} type;
	uint64_t id;
	bool by_peers;
	enum lb_copy_job job;
	int result;
	uint32_t stores_left; /* that the job may still go to */
	uint8_t copy[];       /* packed */
};

/* Returns an event for free(), or NULL. <copy> may be NULL. */
struct lb_copy_event *lb_copy_event_new(const struct lb_copy *copy);

/* Any thread adds events, and one thread takes them. All zero is an empty queue. */
struct lb_copy_queue {
	struct lb_copy_event *newest; /* atomic */
	struct lb_copy_event *oldest;
	bool is_awake; /* atomic: the taking thread will look again by itself */
};

/* These two return whether the caller has to wake the taking thread. */
bool lb_copy_queue_add(struct lb_copy_queue *q, struct lb_copy_event *e);
bool lb_copy_queue_rouse(struct lb_copy_queue *q);
/* Returns the oldest event, or NULL. */
struct lb_copy_event *lb_copy_queue_take(struct lb_copy_queue *q);
/* Has the next event wake the taking thread. False: one has come, so that thread must go on. */
bool lb_copy_queue_sleep(struct lb_copy_queue *q);
void lb_copy_queue_fini(struct lb_copy_queue *q);

struct lb_copy_inbox {
	struct lb_copy_sink sink;
	struct lb_copy_queue queue;
	struct lb_loop *loop;
	void (*wake)(void *inbox); /* runs in <loop> */
	/* These are atomic. */
	uint32_t count;
	uint32_t sticky; /* lb_copies_report.sticky */
	bool has_heir;
	bool is_closed; /* no thread takes events any more */
	/* The sorted hashes of addresses. The writer fills the set that is not in force. */
	uint32_t generation;
	struct lb_copy_addresses {
		uint32_t count;
		uint64_t hashes[LB_COPY_INBOX_ADDRESSES_MAX];
	} sets[2];
};

void lb_copy_inbox_init(struct lb_copy_inbox *in, struct lb_loop *loop, void (*wake)(void *inbox));
/* Any thread. The first one takes <e> over, however full the inbox is. */
void lb_copy_inbox_add(struct lb_copy_inbox *in, struct lb_copy_event *e);
void lb_copy_inbox_wake(struct lb_copy_inbox *in);
/* Any thread. Whether <own>, with any port, is a shared address. <s> is the sink of an inbox. */
bool lb_copy_inbox_is_shared(const struct lb_copy_sink *s, const struct lb_addr *own);

/* The other functions are for the thread of the loop. */
struct lb_copy_event *lb_copy_inbox_take(struct lb_copy_inbox *in);
/* Sets which flows the sink wants: those between one of <shared> and a source of <report>. */
void lb_copy_inbox_want(struct lb_copy_inbox *in, const lb_mapped_ip *shared, size_t count,
			const struct lb_copies_report *report);

#endif
