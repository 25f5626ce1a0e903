/* SPDX-License-Identifier: MIT */
/*
 * Carries the last answers of DNS to the next daemon, which keeps them while its own look-ups fail.
 * They are a part of the offer, because a name without an address may fail the start. Main thread.
 */
#ifndef LB_UPGRADE_NAMES_H
#define LB_UPGRADE_NAMES_H

#include <stdbool.h>

struct lb_backends;

/* Returns a sealed memfd with the answers, or -errno. Waits for the watching thread. */
int lb_takeover_names_write(struct lb_backends *b);
/*
 * Gives each name the answer to the same question in <fd>, which may be -1. Call it between
 * lb_backends_add() and lb_backends_resolve(). What is not understood is ignored.
 *
 * <confirm>: this daemon may reach DNS in another way, as a new pod does. Each name that the other
 * daemon can look up is then awaited (lb_name_await()).
 */
void lb_takeover_names_read(struct lb_backends *b, int fd, bool confirm);

#endif
