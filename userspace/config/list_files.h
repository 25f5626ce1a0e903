/* SPDX-License-Identifier: MIT */
/*
 * The files of `allow_list_file` and `deny_list_file`. A load reads each of them once, however many
 * rules name it. It parses only those whose bytes differ from what the configuration in force has,
 * and shares the others with that. Each parsed list gets a serial number of its own.
 */
#ifndef LB_CONFIG_LIST_FILES_H
#define LB_CONFIG_LIST_FILES_H

#include "config/config.h"

/*
 * Sets `allow_file` and `deny_file` of all rules. <before> may be NULL. With <keeps>, its lists are
 * taken without a look at their files. Returns 0; -EINVAL with errors in <notices>; -ENOMEM.
 */
int lb_config_list_files_read(struct lb_config *config, const struct lb_config *before, bool keeps,
			      struct lb_config_notices *notices);
void lb_config_list_files_free(struct lb_config *config);

#endif
