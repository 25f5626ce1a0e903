/* SPDX-License-Identifier: MIT */
/* For `--check`: finds the files of a configuration that this host's service could not open. */
#ifndef LB_DAEMON_SERVICE_CHECK_H
#define LB_DAEMON_SERVICE_CHECK_H

#include <stdbool.h>

#include "config/notices.h"

struct lb_config;

/*
 * Adds a warning for each such file. False: it cannot tell, because the host lacks the service's
 * user, or this process is neither root nor that user. Root keeps the user's rights to files, so
 * the process should end afterwards.
 */
bool lb_service_check(const struct lb_config *config, struct lb_config_notices *notices);

#endif
