/* SPDX-License-Identifier: MIT */
/* Gives a client one server in all rules and routes in which the original does. */
#ifndef LB_IMPORT_AFFINITY_H
#define LB_IMPORT_AFFINITY_H

#include "tools/lb-import/job.h"

/* Sets `hash_by` where it is needed, and removes each `sticky.table` that has only one user. */
void lb_affinity(struct lb_job *job);

#endif
