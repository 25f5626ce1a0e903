/* SPDX-License-Identifier: MIT */
/*
 * YAML's merge key `<<` does not merge nested mappings: a rule's own `timeouts` replace the merged
 * ones as a whole. Few authors expect that, so the keys that get lost are named in a warning.
 */
#ifndef LB_CONFIG_MERGE_KEYS_H
#define LB_CONFIG_MERGE_KEYS_H

#include "config/notices.h"
#include "config/yaml.h"

/* Warns once for each such mapping that is in use. Call it before `defaults` are merged. */
void lb_config_merge_keys_check(struct lb_yaml *doc, struct lb_config_notices *notices);

#endif
