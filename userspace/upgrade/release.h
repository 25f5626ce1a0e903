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

/* Call this when the takeover has failed: everything is as it was before lb_parts_release(). */
void lb_release_undo(struct lb_service *s);
/*
 * Call this after lb_parts_release(), when process <successor> serves. Listeners at the addresses
 * that it <keeps> are closed here, others once their backlogs are empty. Flows go on until they end
 * or are cut.
 */
void lb_release_finish(struct lb_service *s, pid_t successor, const struct lb_takeover_taken *taken,
		       const struct lb_addr *keeps, size_t keeps_count);

#endif
