/* SPDX-License-Identifier: MIT */
/*
 * Makes messages point to what the author wrote. The checks see one file with one list of complete
 * rules, and know nothing of `include` and `defaults`.
 */
#ifndef LB_CONFIG_LOCATIONS_H
#define LB_CONFIG_LOCATIONS_H

#include "config/inputs.h"
#include "config/notices.h"
#include "config/yaml.h"

/*
 * Sorts the messages, and gives each its file, its line there, and the numbers that rules have in
 * their own files. A message about an inherited key names `defaults`, and also a rule unless it
 * concerns all. The warning that such a key does nothing stays only if that is so in all rules.
 * Call it once, after the last check. <doc> may be NULL.
 */
void lb_config_locations_settle(struct lb_config_notices *notices,
				const struct lb_config_inputs *inputs, const struct lb_yaml *doc);

#endif
