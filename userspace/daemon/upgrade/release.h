/* SPDX-License-Identifier: MIT */
/*
 * Releases what only one daemon may hold, while another daemon takes over from the one that serves.
 * If the takeover fails, the daemon that serves takes everything again; otherwise it leaves it for
 * good. Main thread.
 */
#ifndef LB_UPGRADE_RELEASE_H
#define LB_UPGRADE_RELEASE_H

#include <stddef.h>
#include <sys/types.h>

struct lb_addr;
struct lb_service;
struct lb_takeover_taken;

/* Releases grafts, pins and links. The daemon goes on accepting clients. */
void lb_release_begin(struct lb_service *s);
/* Call this when the takeover has failed: everything is as it was before lb_release_begin(). */
void lb_release_undo(struct lb_service *s);
/* Closes the TCP listeners. First empties the backlogs of those that no other daemon <keeps>. */
void lb_release_listeners(struct lb_service *s, const struct lb_addr *keeps, size_t keeps_count);
/* Leaves the flows in the kernel, and those of UDP, to a daemon that has not started yet. */
void lb_release_to_kernel(struct lb_service *s);
/* Call this before the other daemon gets the counters, and with them the word to serve. */
void lb_release_prepare_finish(struct lb_service *s);
/*
 * Call this after lb_release_begin(), when process <successor> serves. Closes the listeners. Flows
 * go on until they end or are cut.
 */
void lb_release_finish(struct lb_service *s, pid_t successor, const struct lb_takeover_taken *taken,
		       const struct lb_addr *keeps, size_t keeps_count);

#endif
