/* SPDX-License-Identifier: MIT */
/*
 * Writes the state file when no command waits for it: after a change that the daemon has seen by
 * itself, and after a write that has failed. It has a thread of its own, because a disk may hang.
 * Backends may flap without end, so after a burst of writes there is one in LB_SAVER_PERIOD_MS.
 * Main thread, if nothing else is said.
 */
#ifndef LB_SERVICE_SAVER_H
#define LB_SERVICE_SAVER_H

#include <stdbool.h>
#include <stdint.h>

#define LB_SAVER_BURST     10u
#define LB_SAVER_PERIOD_MS 10000u

struct lb_saver;

/* The thread calls save(arg), and again later if that returns false. Returns 0 or -errno. */
int lb_saver_new(struct lb_saver **ret, bool (*save)(void *arg), void *arg);
/* Returns 0 or -errno. */
int lb_saver_start(struct lb_saver *s);
/* Asks for a save, without waiting. Any thread. */
void lb_saver_ask(struct lb_saver *s);
/* Waits for the end of a save that is under way. */
void lb_saver_wait(struct lb_saver *s);
/* Ends the thread. Returns whether a save is still due. */
bool lb_saver_stop(struct lb_saver *s);
/* NULL inside is fine. */
void lb_saver_free(struct lb_saver **s);

/* Returns how long a write has to wait, and counts it in *paid_ms, which begins at 0. Pure. */
uint64_t lb_saver_book(uint64_t *paid_ms, uint64_t now_ms);

#endif
