/* SPDX-License-Identifier: MIT */
/* A queue of lines that grows on demand, for those that a full ring of the access log refuses. */
#ifndef LB_ACCOUNT_SPILL_H
#define LB_ACCOUNT_SPILL_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>

/* The queue grows and shrinks in pieces of this size. */
#define LB_SPILL_PIECE_BYTES (256u * 1024u)

/* Any thread. The lock is only held while memory is allocated or copied. */
struct lb_spill {
	pthread_mutex_t lock;
	struct lb_spill_piece *first, *last;
	_Atomic size_t lines;
	_Atomic int *spare; /* pieces that all queues may still allocate; each may take one more */
};
#define LB_SPILL_EMPTY(pieces) \
	((struct lb_spill){.lock = PTHREAD_MUTEX_INITIALIZER, .spare = (pieces)})

/* Appends <line>, which is shorter than a piece, and a newline. False: there is no room. */
bool lb_spill_add(struct lb_spill *s, const char *line, size_t len);
/* Moves the oldest piece of a queue that has one to <to>. Returns its bytes: whole lines. */
size_t lb_spill_take(struct lb_spill *s, char to[LB_SPILL_PIECE_BYTES]);
void lb_spill_fini(struct lb_spill *s);

#endif
