/* SPDX-License-Identifier: MIT */
/*
 * Finds the texts of a file that a typing error may have mixed with a password. The table of keys
 * cannot tell them: they stand where no secret is expected.
 */
#ifndef LB_CONFIG_SECRETS_H
#define LB_CONFIG_SECRETS_H

#include "config/yaml.h"

/* Sets <secret> in these nodes of <doc>, so that no message quotes them. */
void lb_config_secrets_mark(struct lb_yaml *doc);
/* Whether the value <node> has swallowed the key after it, as in `user: lb password:sesame`. */
bool lb_config_secrets_is_run_on(const struct lb_yaml_node *node);

#endif
