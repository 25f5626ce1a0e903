/* SPDX-License-Identifier: MIT */
/*
 * Follows the path of each rule (rule_path.h): it keeps lb_rule.nat_why_lately up to date, and logs
 * the paths at the start and whenever they change. Rules with the same update share a line. Main
 * thread.
 */
#ifndef LB_SERVICE_PATH_WATCH_H
#define LB_SERVICE_PATH_WATCH_H

#include <stdint.h>

struct lb_path_watch;
struct lb_service;

/* Returns 0 or -ENOMEM. */
int lb_path_watch_new(struct lb_path_watch **ret);
/* Does nothing for NULL inside. */
void lb_path_watch_free(struct lb_path_watch **w);

/* Logs the paths of rules that are new, or that have another path than the log last said. */
void lb_path_watch_tell(struct lb_path_watch *w, const struct lb_service *s);
/*
 * Once a second, looks at the connections since the last look, and logs what has changed. Returns
 * in how many ms it is due again; -1: no rule asks for `nat`, so only a reload changes a path.
 */
int lb_path_watch_look(struct lb_path_watch *w, struct lb_service *s, uint64_t now_ms);

#endif
