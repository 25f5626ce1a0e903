/* SPDX-License-Identifier: MIT */
/*
 * Decides when `reload_on_change` reloads. Watches the configuration file, the files that it
 * includes, and the files that its keys name. It follows the configuration on disk, not the one in
 * force, so it also notices the file whose absence made a reload fail. One thread.
 *
 * All functions but lb_file_watch_open() accept NULL for a watch that is turned off.
 */
#ifndef LB_DAEMON_FILE_WATCH_H
#define LB_DAEMON_FILE_WATCH_H

#include <stdint.h>

struct lb_config;
struct lb_config_trace;
struct lb_file_watch;

/* Watches for changes since <config> was loaded. Returns 0 or -ENOMEM. */
int lb_file_watch_open(struct lb_file_watch **ret, const struct lb_config *config);
void lb_file_watch_close(struct lb_file_watch **w);
/* Returns the time until the next lb_file_watch_look(), in ms; -1: never. */
int lb_file_watch_timeout(const struct lb_file_watch *w, uint64_t now_ms);
/*
 * Looks at the files if that is due. Returns the path of a changed file when it is time to reload,
 * else NULL. It is never time while the main file is missing or empty.
 */
const char *lb_file_watch_look(struct lb_file_watch *w, uint64_t now_ms);
/* Forgets the changes that were found, and the writers. Call this before each reload. */
void lb_file_watch_reset(struct lb_file_watch *w);
/*
 * Takes the state in which a reload has found the files as known. Call this after each reload,
 * also a refused one. <trace> has other content afterwards, which the caller frees.
 */
void lb_file_watch_adopt(struct lb_file_watch *w, struct lb_config_trace *trace);

#endif
