/* SPDX-License-Identifier: MIT */
/*
 * The keys of `health_check` that say what a check sends and looks for: checks them against each
 * other, compiles patterns and reads passwords. No message may quote what a check sends.
 */
#ifndef LB_CONFIG_QUESTIONS_H
#define LB_CONFIG_QUESTIONS_H

#include "config/config.h"
#include "config/yaml.h"

/* Prepares <check> of rule number <index>, whose node is <rule>. Errors go to <notices>. */
void lb_config_questions_build(struct lb_health_check_config *check, size_t index,
			       const struct lb_yaml_node *rule, struct lb_config_notices *notices);
/* Reads `password_file`, if the check has one. Returns NULL, or what is wrong with the file. */
const char *lb_config_questions_read_password(struct lb_health_check_config *check);
/* Frees what the two functions above have made. */
void lb_config_questions_free(struct lb_health_check_config *check);
/* Whether <node> of the file <root> is the value of a secret key, or a part of one. */
bool lb_config_questions_is_secret(const struct lb_yaml_node *root,
				   const struct lb_yaml_node *node);

#endif
