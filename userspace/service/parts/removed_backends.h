/* SPDX-License-Identifier: MIT */
/*
 * A flow that outlives its daemon knows only the address of its backend. If the next daemon's rule
 * lacks that backend, this part gives it back its name, and after a crash its drain. So `lbctl
 * remove --wait` still finds its flows. Main thread.
 */
#ifndef LB_SERVICE_PARTS_REMOVED_BACKENDS_H
#define LB_SERVICE_PARTS_REMOVED_BACKENDS_H

struct lb_service;

/* No more flows come from an earlier daemon, so a removed backend without flows can go. */
void lb_removed_backends_let_go(struct lb_service *s);

#endif
