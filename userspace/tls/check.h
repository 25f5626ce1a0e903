/* SPDX-License-Identifier: MIT */
/* Checks the TLS files of a configuration, in the thread that reads it. */
#ifndef LB_TLS_CHECK_H
#define LB_TLS_CHECK_H

#include "config/config.h"

/*
 * For lb_config_load(): checks that the files can be read and belong together, and notes their
 * digests.
 */
void lb_tls_check(struct lb_config *config, const struct lb_yaml_node *root,
		  struct lb_config_notices *notices);

#endif
