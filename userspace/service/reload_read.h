/* SPDX-License-Identifier: MIT */
/*
 * Reads the configuration for a reload or a dry run. The backends that lbctl has added or removed
 * follow their rule, also if it has been renamed or returns. Any thread; the service is not held.
 */
#ifndef LB_SERVICE_RELOAD_READ_H
#define LB_SERVICE_RELOAD_READ_H

#include "config/load.h"
#include "service/service.h"

/* Who learns what is wrong with the files, and what they change. */
struct lb_audience {
	FILE *out; /* the reply to lbctl; NULL: there is none */
	bool log;
};

/* Like lb_config_load_from(). origin->edits are those in force, unless <origin> has texts. */
int lb_reload_read(struct lb_service *s, const struct lb_config_origin *origin,
		   struct lb_config **ret, struct lb_audience to);

#endif
