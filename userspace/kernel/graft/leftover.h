/* SPDX-License-Identifier: MIT */
/*
 * Programs that a killed daemon has left attached, for a daemon that cannot adopt their tables.
 * They forward the open flows of that daemon. Those of some versions also take the SYNs of new
 * clients, which then never reach our listeners.
 */
#ifndef LB_KERNEL_GRAFT_LEFTOVER_H
#define LB_KERNEL_GRAFT_LEFTOVER_H

#include <stdbool.h>

#include "kernel/graft/pin.h"

/*
 * Whether a program is attached that may be this instance's, with pins that this process cannot
 * see. False also when that is unknown.
 */
bool lb_graft_leftover_is_hidden(const struct lb_graft_pin *pin);

/*
 * Keeps the programs of a dead daemon from beginning flows; open TCP flows go on. Where that is
 * impossible, and there are signs of such programs, logs the cure. Does nothing while the daemon of
 * the programs lives. The caller must not hold the instance's name (home.h). <instance> is for the
 * message, and may be NULL.
 */
void lb_graft_leftover_stop(const struct lb_graft_pin *pin, const char *instance);

#endif
