/* SPDX-License-Identifier: MIT */
/* Moves the settings that rules repeat into `defaults`. */
#ifndef LB_IMPORT_DEFAULTS_H
#define LB_IMPORT_DEFAULTS_H

#include "tools/lb-import/job.h"

/* The daemon reads the same configuration from the tree afterwards. <except> lists keys. */
void lb_defaults_gather(struct lb_job *job, const char *except);

#endif
