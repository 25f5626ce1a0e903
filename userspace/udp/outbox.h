/* SPDX-License-Identifier: MIT */
/*
 * Lets other workers send the datagrams of a busy UDP worker. The kernel's work for a datagram that
 * leaves is most of UDP's cost, and needs none of its state.
 *
 * An *outbox* is a queue of parcels towards one other worker, its *assistant*. The UDP worker fills
 * it with copies, and later takes the results back.
 *
 * Invariants
 *  O1  One thread at a time sends the parcels of an outbox, in their order.
 *  O2  While a parcel is in an outbox, later ones with its mark take that outbox, or wait for it.
 *  O3  No parcel depends on an assistant that is busy with other work: the UDP worker sends what
 *      has waited for a tick. It waits only for an assistant that is just sending, which includes
 *      its question to conntrack.
 *  O4  A mark that has got an outbox keeps it for LB_UDP_OUTBOX_STAY_MS. Processors may use
 *      different queues of a card (XPS), where a flow that often changed its thread would lose its
 *      order.
 *
 * All functions are for the UDP worker's thread, unless a comment says otherwise.
 */
#ifndef LB_UDP_OUTBOX_H
#define LB_UDP_OUTBOX_H

#include "loop/loop.h"
#include "udp/send.h"

/* The UDP worker cannot keep more assistants busy. */
#define LB_UDP_OUTBOXES_MAX 7u
/* Fewer parcels than this are not worth waking an assistant, and leave sooner without it. */
#define LB_UDP_OUTBOX_WORTH   8u
#define LB_UDP_OUTBOX_STAY_MS 100u

struct lb_udp_outboxes;

/* Where the last parcel of a sequence went, such as one direction of a flow. It begins as zeros. */
struct lb_udp_mark {
	uint16_t outbox; /* 1 + its index; 0: none */
	uint16_t position;
	uint16_t since_ms; /* when it got the outbox; it wraps around */
};

/*
 * Makes an outbox for each of the <count> <assistants>, which may be none. Returns 0 or -ENOMEM.
 * Once an outbox has been used, its assistant's loop must stop before it is freed.
 */
int lb_udp_outboxes_new(struct lb_udp_outboxes **ret, const struct lb_udp_sender *sender,
			struct lb_loop *const *assistants, uint32_t count);
/* Does nothing for NULL inside. */
void lb_udp_outboxes_free(struct lb_udp_outboxes **ps);

/*
 * Takes those of the <count> parcels that O2 and O4 demand, and with <all> the others too, as far
 * as there is room. marks[i] belongs to parcels[i]. Moves the rest to the front, and returns their
 * number: the caller must send them before its next call.
 */
uint32_t lb_udp_outboxes_take(struct lb_udp_outboxes *set, struct lb_udp_parcel *parcels,
			      struct lb_udp_mark *const *marks, uint32_t count, bool all,
			      uint64_t now_ms);
/* Whether the last parcel with <mark> may not have left yet, or its error is not reported. */
bool lb_udp_outboxes_hold(const struct lb_udp_outboxes *set, struct lb_udp_mark mark);
/* Whether any parcel is in that state. */
bool lb_udp_outboxes_are_busy(const struct lb_udp_outboxes *set);
/* Returns when the last parcel with <mark> has left. */
void lb_udp_outboxes_wait(struct lb_udp_outboxes *set, struct lb_udp_mark mark);
/* Returns when all parcels have left. */
void lb_udp_outboxes_settle(struct lb_udp_outboxes *set);
/* Sends the parcels of assistants that have sent none since the last call: O3. */
void lb_udp_outboxes_tick(struct lb_udp_outboxes *set);
/*
 * Forgets parcels that have left, up to one that has failed. That one is moved to *ret, and the
 * caller frees the returned memory, which holds its payload. NULL: no further one has failed.
 */
void *lb_udp_outboxes_collect(struct lb_udp_outboxes *set, struct lb_udp_parcel *ret);

/* Writes how many datagrams each assistant has sent. Returns how many there are. Any thread. */
uint32_t lb_udp_outboxes_report(const struct lb_udp_outboxes *set,
				uint64_t ret[LB_UDP_OUTBOXES_MAX]);

#endif
