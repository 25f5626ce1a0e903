/* SPDX-License-Identifier: MIT */
/*
 * During a rolling update a node has two pods, but only one may speak for it. That one holds the
 * lock: an abstract Unix socket, which both see because they share the node's network. The other
 * one asks for the lock by connecting.
 */
#ifndef LB_TOOLS_ANNOUNCE_LOCK_H
#define LB_TOOLS_ANNOUNCE_LOCK_H

#include <stdbool.h>
#include <stdint.h>

/* Returns the lock, which close(2) releases, or -errno. -EADDRINUSE: another process has it. */
int lb_announce_lock_take(uint32_t table);
/* False: the holder cannot be reached. */
bool lb_announce_lock_ask(uint32_t table);
/* Whether a process of our user has asked for <lock> since the last call. */
bool lb_announce_lock_is_wanted(int lock);

#endif
