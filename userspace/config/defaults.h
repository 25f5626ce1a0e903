/* SPDX-License-Identifier: MIT */
/* Merges the top-level mapping `defaults` into each rule of the tree: see config/inherit.h. */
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
