/* SPDX-License-Identifier: MIT */
/* How the rules refuse clients, whichever directive the original has for it. */
#ifndef LB_IMPORT_REFUSALS_H
#define LB_IMPORT_REFUSALS_H

#include "tools/lb-import/job.h"

void lb_refusals_settle(struct lb_job *job);

#endif
