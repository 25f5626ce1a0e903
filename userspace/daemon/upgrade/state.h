/* SPDX-License-Identifier: MIT */
/*
 * The state that one daemon hands to the next: counters, what is known of backends, and what lbctl
 * has changed. It is JSON in a memfd that is sealed against changes (F_ADD_SEALS). A daemon ignores
 * keys that it does not know, and does without keys that it does not find. Main thread, while the
 * workers run.
 */
#ifndef LB_UPGRADE_STATE_H
#define LB_UPGRADE_STATE_H

#include "service/parts/part.h"

/* Lets the parts save; they may send to <peer> too. Returns the memfd, or -errno. */
int lb_takeover_state_write(struct lb_service *s, enum lb_occasion at, int peer);
/* Lets the parts restore. Returns 0; -EPROTO: <fd> holds no state, or is not sealed; or -ENOMEM. */
int lb_takeover_state_read(struct lb_service *s, int fd, enum lb_occasion at);
/* Call this when the previous daemon has ended: it has no flows any more. */
void lb_takeover_state_end(struct lb_service *s);

/* Returns a sealed memfd with <root>, or -errno. */
int lb_takeover_seal_json(const char *name, const json_t *root);
/* Returns the JSON object in <fd>; NULL: <fd> is -1, is not sealed, or holds something else. */
json_t *lb_takeover_load_json(int fd);

#define LB_TAKEOVER_FULL_NAME_MAX 512u
/* Writes the name by which the next daemon finds <rule>: "RULE" or "RULE/ROUTE". Returns <name>. */
const char *lb_takeover_full_name(const struct lb_rule *rule, char name[LB_TAKEOVER_FULL_NAME_MAX]);
/* Writes the name that the previous daemon has made for <rule>, or one that no rule has. */
const char *lb_takeover_former_name(const struct lb_rule *rule,
				    char name[LB_TAKEOVER_FULL_NAME_MAX]);

#endif
