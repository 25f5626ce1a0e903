/* SPDX-License-Identifier: MIT */
/*
 * Lets another daemon of this instance take over from the one that serves. It connects to a socket
 * in the instance's run directory, which is open to processes of the same user. The other side is
 * takeover.h. Main thread, which waits for the other daemon only while it hands descriptors over.
 */
#ifndef LB_UPGRADE_OFFER_H
#define LB_UPGRADE_OFFER_H

#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

struct lb_service;
struct lb_takeover_offer;

/*
 * Opens the socket for takeovers. <fd>: a listening socket that another daemon has handed over,
 * which this function owns in any case; -1: there is none. Returns 0 or -ENOMEM. If there can be no
 * socket, the log says why, *ret is NULL, and no daemon can take over.
 */
int lb_takeover_offer_open(struct lb_takeover_offer **ret, struct lb_service *service,
			   const char *instance, int fd);
/* Cancels a takeover that is under way, and closes the socket. NULL inside is fine. */
void lb_takeover_offer_close(struct lb_takeover_offer **o);

/* Sets what to poll for. fds[1] has no descriptor while no daemon is connected. */
void lb_takeover_offer_poll(const struct lb_takeover_offer *o, struct pollfd fds[2]);
/* Returns how many ms the other daemon has for its next message; -1: there is no limit. */
int lb_takeover_offer_timeout(const struct lb_takeover_offer *o);
/*
 * Call this after poll(2). Returns true when another daemon serves from now on: then this one has
 * to drain.
 */
bool lb_takeover_offer_look(struct lb_takeover_offer *o, const struct pollfd fds[2]);

/*
 * Tells the other daemon <why>, and undoes what its takeover has changed. Harmless when there is
 * none.
 */
void lb_takeover_offer_cancel(struct lb_takeover_offer *o, const char *why);
/* While this daemon drains: hands over the flows that can move. True: more are to follow. */
bool lb_takeover_offer_move(struct lb_takeover_offer *o);
/*
 * While this daemon drains: tells the other one how many flows are left, and when the last is cut.
 */
void lb_takeover_offer_tell(struct lb_takeover_offer *o, uint64_t cut_at_ms);
/* Whether the stand-in of a restart has taken over. systemd then waits for this daemon to end. */
bool lb_takeover_offer_is_restart(const struct lb_takeover_offer *o);

#endif
