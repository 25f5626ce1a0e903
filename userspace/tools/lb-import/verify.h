/* SPDX-License-Identifier: MIT */
/*
 * Gives the tree to the daemon's own reader, which alone knows the limits of lb.yaml. What it
 * refuses is left out and named as a difference, so the output always loads.
 */
#ifndef LB_IMPORT_VERIFY_H
#define LB_IMPORT_VERIFY_H

#include "tools/lb-import/job.h"

void lb_verify(struct lb_job *job);

#endif
