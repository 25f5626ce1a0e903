/* SPDX-License-Identifier: MIT */
/* Makes the tree shorter without changing its meaning: what is shared is written once. */
#ifndef LB_IMPORT_SHORTEN_H
#define LB_IMPORT_SHORTEN_H

#include "tools/lb-import/job.h"

/* Without <use_defaults>, each rule keeps its own settings. */
void lb_shorten(struct lb_job *job, bool use_defaults);

#endif
