/* SPDX-License-Identifier: MIT */
/*
 * Stops a service, in this order: announce, drain, halt, free. Main thread, but for
 * lb_stop_count_ends().
 */
#ifndef LB_DAEMON_STOP_H
#define LB_DAEMON_STOP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "flow/account/account.h"
#include "service/process.h"

struct lb_service;

/*
 * Takes a step of the stop. A second call with the same event does nothing.
 *
 *   ANNOUNCE  lb_service_is_ready() returns false from now on, and new clients are still accepted.
 *   WITHDRAW  Begins the drain time. A node with an heir serves while lb_withdraw_holds_stop(), and
 *             lb_stop_hand_over_to_heir() or DRAIN follows. Any other node drains at once.
 *   DRAIN     Stops accepting. Flows go on, and idle ones are closed at the end (failover/drain.h).
 *             A daemon that is started as this instance may take over.
 */
void lb_stop_step(struct lb_service *s, enum lb_process_event event);
/*
 * Replaces the drain if the heir may still take flows. These stay in the kernel as after
 * lb_stop_hand_over(), and all others end. False: there are none or they cannot stay, and nothing
 * has changed.
 */
bool lb_stop_hand_over_to_heir(struct lb_service *s);
/*
 * To be called repeatedly after LB_ON_DRAIN or a takeover: cuts the flows of rules whose time
 * is over. Returns the number of flows that are left.
 */
uint64_t lb_stop_drain_step(struct lb_service *s);
/* Returns when the last flow of a service that drains is cut, by lb_clock_ms(). */
uint64_t lb_stop_deadline(const struct lb_service *s);
/*
 * Replaces the drain where the next daemon can start only after this one has ended, as with Docker.
 * Flows in the kernel stay there, and the others get half a second. False, after a message: the
 * next daemon could not find them, and nothing has changed.
 */
bool lb_stop_hand_over(struct lb_service *s);
/* Cuts the flows that are left, and ends the threads of workers and watchers. */
void lb_stop_halt(struct lb_service *s);
/* Halts the service if that is still to be done, and frees it. NULL inside is fine. */
void lb_stop_free(struct lb_service **s);

/* Counts the flows that have ended since the start. Any thread. */
struct lb_ends lb_stop_count_ends(const struct lb_service *s);
/*
 * Writes to <text> how the flows ended that ended between <before> and <after>. A text longer than
 * <size> is cut off. Returns true when the daemon has cut none of these flows.
 */
bool lb_stop_describe_ends(const struct lb_ends *before, const struct lb_ends *after, char *text,
			   size_t size);

#endif
