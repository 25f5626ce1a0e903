/* SPDX-License-Identifier: MIT */
/* The settings of this host, which the original follows where its file says nothing. */
#ifndef LB_IMPORT_HOST_H
#define LB_IMPORT_HOST_H

#include "tools/lb-import/job.h"

/* <name> is a path below /proc/sys. Returns <usual> if the job cannot read it. */
int lb_host_sysctl(struct lb_job *job, const char *name, int usual);

#endif
