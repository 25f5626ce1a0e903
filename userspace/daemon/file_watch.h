/* SPDX-License-Identifier: MIT */
/*
 * Notices that a file has changed: written in place, renamed over, or deleted and made anew. A
 * symbolic link anywhere in its path may also point elsewhere now (so ConfigMaps change). The same
 * holds for what the file includes, where files may also come and go. Compares the states of files,
 * not their content. One thread.
 */
#ifndef LB_DAEMON_FILE_WATCH_H
#define LB_DAEMON_FILE_WATCH_H

#include <stdbool.h>

/*
 * Editors write a file in several steps. The file is ready when this time has passed since the last
 * one.
 */
#define LB_FILE_WATCH_SETTLE_MS 200u

struct lb_file_watch;

/*
 * Begins to watch <path>. The state of the file at this moment counts as known. Returns 0 or
 * -errno.
 */
int lb_file_watch_open(struct lb_file_watch **ret, const char *path);
void lb_file_watch_close(struct lb_file_watch **w);
/*
 * Returns a descriptor that becomes readable when the file may have changed. Each
 * lb_file_watch_look() may replace the descriptor: ask again after it.
 */
int lb_file_watch_fd(const struct lb_file_watch *w);
/* Reads the events of the descriptor. Call lb_file_watch_is_new() LB_FILE_WATCH_SETTLE_MS later. */
void lb_file_watch_look(struct lb_file_watch *w);
/*
 * Returns true once for each new state of the files; never while the main file is missing or
 * empty. It too may replace the descriptor.
 */
bool lb_file_watch_is_new(struct lb_file_watch *w);

#endif
