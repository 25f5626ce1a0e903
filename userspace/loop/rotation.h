/* SPDX-License-Identifier: MIT */
/*
 * A rotation lets the loops of several threads take turns at one descriptor. Only the loop that has
 * the turn watches it, so an event wakes one thread. That loop takes some work from the descriptor,
 * passes the turn on, and does the work while the next loop takes more.
 *
 * The turn is no lock: for a moment two loops may both read. Each loop has a seat, and calls the
 * functions for its seat in its own thread, or before that runs.
 */
#ifndef LB_LOOP_ROTATION_H
#define LB_LOOP_ROTATION_H

#include "loop/loop.h"

#define LB_ROTATION_SEATS_MAX 16u

struct lb_rotation_seat;

/* All zero is a valid start: seat 0 has the turn. */
struct lb_rotation {
	uint32_t turn; /* atomic */
	/* Atomic; NULL: that seat has never joined. */
	struct lb_rotation_seat *seats[LB_ROTATION_SEATS_MAX];
};

/* A seat must exist until no loop of the rotation runs any more. */
struct lb_rotation_seat {
	struct lb_rotation *rotation;
	uint32_t index;
	struct lb_loop *loop;
	/* Runs when the descriptor is readable, the turn comes, a pause ends, or it is woken. */
	void (*fn)(struct lb_rotation_seat *seat);
	/* The other members belong to rotation.c. */
	int fd;
	struct lb_watch watch;
	struct lb_timer pause;
	bool joined;
	bool woken; /* atomic: a message is under way */
};

/* *seat is all zero before. */
void lb_rotation_init_seat(struct lb_rotation_seat *seat, struct lb_rotation *rotation,
			   uint32_t index, struct lb_loop *loop,
			   void (*fn)(struct lb_rotation_seat *seat));
void lb_rotation_join(struct lb_rotation_seat *seat, int fd);
/* The seat may still have the turn or get it, and uses it when it joins again. Harmless twice. */
void lb_rotation_exit(struct lb_rotation_seat *seat);

bool lb_rotation_has_turn(const struct lb_rotation_seat *seat);
/* Gives the turn to the seat <to>. False: <seat> does not have the turn, or keeps it. */
bool lb_rotation_pass(struct lb_rotation_seat *seat, uint32_t to);
/* Makes the function of the seat <index> run soon. False: there is no such seat, or no memory. */
bool lb_rotation_wake(struct lb_rotation *rotation, uint32_t index);
/* Ignores the descriptor for <ms>, so that work gathers. */
void lb_rotation_pause(struct lb_rotation_seat *seat, uint64_t ms);

#endif
