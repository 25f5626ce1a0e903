/* SPDX-License-Identifier: MIT */
/* Makes the output fit for `include`, beside any other output that listens elsewhere. */
#ifndef LB_IMPORT_INCLUDABLE_H
#define LB_IMPORT_INCLUDABLE_H

#include "tools/lb-import/job.h"

/*
 * The names of rules, and of what rules share, get an address of theirs as a suffix. Top-level
 * keys that only one file may have become a note.
 */
void lb_includable(struct lb_job *job);

#endif
