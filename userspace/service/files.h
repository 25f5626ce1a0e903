/* SPDX-License-Identifier: MIT */
/*
 * What is known beforehand about the files that the configuration names: which of them expire, and
 * which of them a reload will not be able to read. Main thread.
 */
#ifndef LB_SERVICE_FILES_H
#define LB_SERVICE_FILES_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"

struct lb_service;

/*
 * Adds a warning for each file that this process can read only because it may bypass file
 * permissions. The daemon drops this right after its start, so a reload would fail.
 */
void lb_files_check(const struct lb_config *config, struct lb_config_notices *notices);

/*
 * Logs files that have come close to their end, or have expired, since the last call, and counts
 * those that cannot be read. <fresh>: they have just been checked, so nothing is logged. Returns
 * the time until the next call, in ms.
 */
uint64_t lb_files_look(struct lb_service *s, bool fresh);

#endif
