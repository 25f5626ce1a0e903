/* SPDX-License-Identifier: MIT */
/*
 * Takes over from the daemon of this instance that serves: `layer4-lb --takeover`. The other side
 * is offer.h; wire.h has the messages. Main thread, before the service has come up.
 */
#ifndef LB_UPGRADE_TAKEOVER_H
#define LB_UPGRADE_TAKEOVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/addr.h"
#include "daemon/upgrade/wire.h"
#include "service/service.h"

struct lb_listen_fds;
struct lb_takeover;

/*
 * Connects to the daemon of <instance>, which goes on serving, and takes the descriptors that it
 * offers. Its listeners go to <listeners>. 0, or -errno after a message.
 */
int lb_takeover_begin(struct lb_takeover **ret, const char *instance, bool stands_in,
		      struct lb_listen_fds *listeners);
/* The same with the connected socket <fd>, which this function owns. */
int lb_takeover_begin_at(struct lb_takeover **ret, int fd, const char *instance, bool stands_in,
			 struct lb_listen_fds *listeners);
/* Whether the other daemon has given up, as for a reload or its stop. NULL is fine. */
bool lb_takeover_is_cancelled(const struct lb_takeover *t);

/*
 * Returns the descriptor of <what>, which the caller owns from now on; -1: there is none, or it was
 * taken before. NULL is fine.
 */
int lb_takeover_take(struct lb_takeover *t, enum lb_takeover_what what);

/*
 * Call this when all has been checked that can be without touching what is in service. When it
 * returns 0, the other daemon has released what only one may hold: grafts, pins and links. It takes
 * them again if this daemon ends before the commit. Returns 0, or -errno after a message.
 */
int lb_takeover_freeze(struct lb_takeover *t);

/*
 * Notes before the commit that this daemon will listen at <addr> with the sockets that were handed
 * over. Returns 0 or -ENOMEM.
 */
int lb_takeover_keep(struct lb_takeover *t, const struct lb_addr *addr);
/* Notes before the commit that this daemon goes on with the descriptor of <what>. */
void lb_takeover_keep_own(struct lb_takeover *t, enum lb_takeover_what what);
/*
 * Commits the takeover. When this returns 0, this daemon serves, nothing may fail any more, and <s>
 * has the tokens of clients. Otherwise it returns -errno after a message, and the other daemon
 * serves on.
 */
int lb_takeover_commit(struct lb_takeover *t, struct lb_service *s);

/*
 * Reads the state that the other daemon has sent last into <s>, if there is a new one; with
 * <counters> only the counters. A failure is logged.
 */
void lb_takeover_read_state(struct lb_takeover *t, struct lb_service *s, bool counters);

/* --- after the commit: the daemon that drains ------------------------------------------------- */

/* lb_service_adopt_udp(), with the sockets that the commit has brought. */
void lb_takeover_adopt_udp(struct lb_takeover *t, struct lb_service *s);
/*
 * Returns a descriptor for poll(2), readable when the other daemon has sent something; -1: it has
 * ended.
 */
int lb_takeover_fd(const struct lb_takeover *t);
/*
 * Reads one message, and takes a flow that it brings into <s>. Returns false when the other daemon
 * has just ended.
 */
bool lb_takeover_look(struct lb_takeover *t, struct lb_service *s);
/* Returns what is known of the other daemon, for reports. NULL is fine. */
struct lb_predecessor lb_takeover_report(const struct lb_takeover *t);
/* Takes over the grafted flows that the other daemon still had, because that daemon has ended. */
void lb_takeover_inherit(struct lb_service *s);

/*
 * Ends the takeover. Before the commit this tells the other daemon why the takeover fails, and the
 * other daemon serves on. NULL inside is fine.
 */
void lb_takeover_free(struct lb_takeover **t);

#endif
