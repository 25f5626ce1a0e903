/* SPDX-License-Identifier: MIT */
/*
 * Merges the top-level mapping `defaults` into each rule of the tree.
 *
 * Mappings are merged key by key at any depth. Lists and single values of a rule replace those of
 * `defaults`. A rule does not inherit:
 *  - keys and values that cannot hold for its protocol;
 *  - `enabled`, if its own mapping has keys: those turn the mapping on;
 *  - a key that excludes one of its own, such as `password_file` beside its `password`.
 */
#ifndef LB_CONFIG_DEFAULTS_H
#define LB_CONFIG_DEFAULTS_H

#include "config/notices.h"
#include "config/yaml.h"

/*
 * Gives <doc> a root without `defaults`. Inherited nodes keep their location in the file, and
 * <notices> learns these locations. Returns 0, also after mistakes in single keys; -EINVAL when the
 * rules cannot be read; -ENOMEM.
 */
int lb_config_defaults_apply(struct lb_yaml *doc, struct lb_config_notices *notices);

#endif
