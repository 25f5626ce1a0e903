/* SPDX-License-Identifier: MIT */
/*
 * Expands the tag !env:
 *
 *   ${NAME}            the variable, which must be set, and is reported if it is empty
 *   ${NAME:-default}   the variable, or the default if it is unset or empty
 *   $$                 a dollar, also in a default
 *   NAME               as the whole text: short for ${NAME}
 *
 * The result is one scalar. A variable is inserted as it is: it is not read as YAML, and neither
 * its backslashes nor its dollars are special. No message quotes a variable's value.
 */
#ifndef LB_CONFIG_ENV_H
#define LB_CONFIG_ENV_H

#include "config/notices.h"
#include "config/yaml.h"

struct lb_config_env {
	struct lb_config_notices *notices;
	char *(*get)(const char *name); /* getenv(3); NULL: every variable is unset */
	uint32_t lines_before;          /* is added to the line of a message */
};

/*
 * For lb_yaml_options.expand; <env> is a struct lb_config_env. After a mistake, which goes to the
 * notices, the node stays as it is. Returns 0 or -ENOMEM.
 */
int lb_config_env_expand(void *env, struct lb_yaml_node *node);

#endif
