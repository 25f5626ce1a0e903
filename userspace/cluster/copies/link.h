/* SPDX-License-Identifier: MIT */
/*
 * A link delivers batches of messages between two daemons, once and in order, over datagrams that
 * get lost or overtake each other. It survives any silence. All numbers are big-endian.
 *
 *	format 1 | sender's end 8 | receiver's end 8 | next batch expected 4 | later ones here 4
 *	number of this batch 4 | microseconds since it was written 4 | the batch       optional
 *
 * Each end is a random number, and a datagram counts only if it names both. When the other end
 * changes, as after a restart, the link is reset and takes a new number for its own end. So no
 * datagram of an earlier link is ever taken for one of this link.
 *
 * Deterministic: time and the network are arguments. One thread at a time.
 */
#ifndef LB_COPIES_LINK_H
#define LB_COPIES_LINK_H

#include "cluster/copies/message.h"

#define LB_COPY_LINK_WINDOW    32u
#define LB_COPY_DATAGRAM_BYTES (33 + LB_COPY_BATCH_BYTES)

struct lb_copy_batch {
	int64_t made_ns; /* by our clock */
	int64_t sent_ns;
	uint64_t order; /* of its last sending, among all sendings; 0: there was none */
	bool has_arrived;
	size_t len;
	uint8_t bytes[];
};

struct lb_copy_link {
	bool is_up;     /* both ends know each other */
	bool was_reset; /* batches may have been lost; the user clears it */
	bool owes_ack;  /* the user sets it for a heartbeat */
	/* The other members belong to link.c. */
	uint64_t own, theirs, former;
	int64_t former_until_ns;
	/* The batches from <released> to <acked> have arrived; those up to <next> are under way. */
	uint32_t released, acked, next;
	uint32_t expected;
	uint64_t sendings, latest_arrived; /* see lb_copy_batch.order */
	unsigned int timeouts;             /* in a row */
	struct lb_copy_batch *out[LB_COPY_LINK_WINDOW], *in[LB_COPY_LINK_WINDOW];
};

void lb_copy_link_init(struct lb_copy_link *l, uint64_t random);
void lb_copy_link_fini(struct lb_copy_link *l);

/* Returns 1 for a datagram of this link, 0 for one of a handshake, or -EBADMSG. */
int lb_copy_link_receive(struct lb_copy_link *l, int64_t now_ns, const uint8_t *bytes, size_t len);
/* These return the next batch that has come, or that the other end has got, or NULL. free() it. */
struct lb_copy_batch *lb_copy_link_take(struct lb_copy_link *l);
struct lb_copy_batch *lb_copy_link_take_acked(struct lb_copy_link *l);

/* How many batches have been added, and not yet returned by lb_copy_link_take_acked(). */
static inline uint32_t lb_copy_link_under_way(const struct lb_copy_link *l)
{
	return l->next - l->released;
}

/* Returns a batch with room for any writer's bytes, or NULL. free() it, or add it. */
struct lb_copy_batch *lb_copy_batch_new(void);
/* Takes <b> over. The link must be up, with less than LB_COPY_LINK_WINDOW under way. */
void lb_copy_link_add(struct lb_copy_link *l, struct lb_copy_batch *b,
		      const struct lb_copy_writer *w);
/* Writes the next datagram that is due, and returns its length; 0: there is none. */
size_t lb_copy_link_send(struct lb_copy_link *l, int64_t now_ns,
			 uint8_t ret[LB_COPY_DATAGRAM_BYTES]);

#endif
