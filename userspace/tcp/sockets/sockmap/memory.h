/* SPDX-License-Identifier: MIT */
/*
 * Buffers and receive windows of a pair on sockmap. For the files of sockmap/ only. This module
 * must never send or receive.
 */
#ifndef LB_TCP_SOCKETS_SOCKMAP_MEMORY_H
#define LB_TCP_SOCKETS_SOCKMAP_MEMORY_H

#include <linux/tcp.h>

#include "tcp/sockets/carrier.h"

#define LB_WINDOW_SHUT     1u    /* sockmap.promised while the window is shut (S8 in sockmap.c) */
#define LB_SHORT_MEMORY_MS 2000u /* memory counts as short for at least this long */

/* Sets the buffers of leg <i>, which is about to enter the map. 0 or -errno. */
int lb_sockmap_memory_prepare(struct lb_pair *p, unsigned int i, const struct tcp_info *info);
void lb_sockmap_memory_begin(struct lb_pair *p);
/* Shuts the receive window of leg <i>. lb_sockmap_memory_steer() opens it again. */
void lb_sockmap_memory_shut(struct lb_pair *p, unsigned int i);
/* Leaves the buffers and windows of both legs to the kernel again, as for any socket. */
void lb_sockmap_memory_end(struct lb_pair *p);
/*
 * Checks whether TCP is short of memory (S6 in sockmap.c), and sets sockmap.short_of_memory. It
 * asks the kernel only once a second, or every 50 ms when <worried>, that is after a write that was
 * not taken whole.
 */
void lb_sockmap_memory_look(struct lb_pair *p, bool worried);
/*
 * Sets the receive window that leg <i> may have now. True while that window is shut (S8 in
 * sockmap.c): call again soon.
 */
bool lb_sockmap_memory_steer(struct lb_pair *p, unsigned int i);

#endif
