/* SPDX-License-Identifier: MIT */
/*
 * The pump moves the bytes of one direction for relay.c and tls_relay.c. Each of them reads in its
 * own way. They share what is here: writing, holding back what the sink refuses, and the share of
 * an event-loop iteration.
 *
 * Both legs stay registered edge-triggered, so the pump may only stop where a later edge starts it
 * again: when the source was read until it was empty (EPOLLIN), or when the sink refused bytes
 * (EPOLLOUT).
 *
 * Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_PUMP_H
#define LB_TCP_SOCKETS_PUMP_H

#include "tcp/sockets/carrier.h"

#define LB_PUMP_READ_BYTES (64u * 1024u) /* bytes of a full read */
#define LB_PUMP_BULK_READS 2             /* full reads in a row before splice(2) pays */

enum lb_pumped {
	LB_PUMP_MOVED,   /* bytes crossed, there may be more */
	LB_PUMP_EMPTY,   /* the source has nothing now, or has ended */
	LB_PUMP_BLOCKED, /* the sink refuses bytes now */
	/* The source may have bytes, but the bandwidth limit allows none now. */
	LB_PUMP_THROTTLED,
	LB_PUMP_SOURCE_FAILED, /* leg d has failed */
	LB_PUMP_SOURCE_CUT,    /* leg d speaks TLS and ended without close_notify */
	LB_PUMP_SINK_FAILED,   /* leg d ^ 1 has failed */
	LB_PUMP_OUT_OF_MEMORY,
};

/*
 * Reads at most <most> bytes of leg <d> into the worker's scratch buffer or the direction's pipe,
 * and sets *got to their number. *got is 0 before the call. The pump ignores the returned value
 * when *got is not 0.
 */
typedef enum lb_pumped (*lb_pump_read_fn)(struct lb_pair *p, unsigned int d, size_t most,
					  size_t *got);

/*
 * Moves the bytes of direction <d> with up to <rounds> reads. LB_PUMP_MOVED: the iteration's share
 * is used up, and there may be more.
 */
enum lb_pumped lb_pump(struct lb_pair *p, unsigned int d, unsigned int rounds,
		       lb_pump_read_fn read);

/* recv(2) of at most <most> <= LB_SCRATCH_BYTES from plain leg <d>, for an lb_pump_read_fn. */
ssize_t lb_pump_recv(struct lb_pair *p, unsigned int d, size_t most);
/*
 * Like lb_pump_recv(), but by splice(2) into the direction's pipe; *n is the result. False: there
 * is no pipe, or it is not clear why splice(2) returned no bytes. The caller then calls
 * lb_pump_recv().
 */
bool lb_pump_splice(struct lb_pair *p, unsigned int d, size_t most, ssize_t *n);

/* Counts <n> payload bytes that the sink of <dir> has accepted. */
static inline void lb_pump_note_written(struct lb_pair *p, struct lb_direction *dir, size_t n)
{
	dir->bytes += n;
	p->last_ns = lb_loop_now_ns(p->env->loop);
}

/* Frees what direction <d> holds, bytes that were not written included. */
void lb_pump_release(struct lb_pair *p, unsigned int d);

#endif
