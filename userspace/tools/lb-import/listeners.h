/* SPDX-License-Identifier: MIT */
/* Gives each address and port one listener. The originals can have several sockets there. */
#ifndef LB_IMPORT_LISTENERS_H
#define LB_IMPORT_LISTENERS_H

#include "tools/lb-import/job.h"

/* Also moves `admin.metrics` if the original needs that port. */
void lb_listeners_settle(struct lb_job *job);

#endif
