/* SPDX-License-Identifier: MIT */
/* What a node with shared addresses adds to `lbctl cluster` and to the metrics. */
#ifndef LB_ADMIN_SURVIVAL_H
#define LB_ADMIN_SURVIVAL_H

#include <stdio.h>

#include "admin/text.h"

struct lb_service;

/* Both do nothing on other nodes. The service is held. */
void lb_admin_add_survival(struct lb_admin_text *reply, struct lb_service *s);
void lb_metrics_write_survival(FILE *out, struct lb_service *s);

#endif
