/* SPDX-License-Identifier: MIT */
/* See config/rule_config.h. */
#include "config/rule_config.h"

#include <stdlib.h>

const struct lb_check_protocol lb_check_protocols[LB_HEALTH_CHECK_MAX_] = {
#define LB_CHECK_PROTOCOL(symbol, name, tls, keys, help) {#name, " " keys " ", LB_CHECK_TLS_##tls},
#include "config/health_check.def"
#undef LB_CHECK_PROTOCOL
};

void lb_dated_files_fini(struct lb_dated_files *files)
{
	for (size_t i = 0; i < files->count; i++)
		free(files->all[i].path);
	free(files->all);
	*files = (struct lb_dated_files){0};
}
