/* SPDX-License-Identifier: MIT */
/*
 * The state that one daemon hands to the next: counters, what is known of backends, and what lbctl
 * has changed. It is JSON in a memfd that is sealed against changes (F_ADD_SEALS). A daemon ignores
 * keys that it does not know, and does without keys that it does not find. Main thread, while the
 * workers run.
 */
#ifndef LB_UPGRADE_STATE_H
#define LB_UPGRADE_STATE_H

#include <jansson.h>
#include <stdbool.h>

struct lb_service;

/*
 * Writes the whole state, or with <counters> only the counters, which change until the last flow
 * ends. Returns the descriptor of the memfd, or -errno.
 */
int lb_takeover_state_write(struct lb_service *s, bool counters);
/*
 * Reads <fd> into <s>; with <counters> only the counters. Returns 0; -EPROTO: <fd> holds no state,
 * or is not sealed; or -ENOMEM.
 */
int lb_takeover_state_read(struct lb_service *s, int fd, bool counters);

/*
 * What lbctl has changed comes twice: the next daemon needs the bans and the edits before it
 * builds its rules. The first function returns a memfd or -errno, the second its JSON or NULL.
 */
int lb_takeover_edits_write(struct lb_service *s);
json_t *lb_takeover_edits_read(int fd);

/* Call this when the previous daemon has ended: it has no flows any more. */
void lb_takeover_state_end(struct lb_service *s);

/* Frees the parts of <s> that lb_takeover_state_read() has made. */
void lb_takeover_state_fini(struct lb_service *s);

#endif
