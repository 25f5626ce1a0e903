/* SPDX-License-Identifier: MIT */
/* Applies the edits of config/edits.h while a configuration is loaded. */
#ifndef LB_CONFIG_EDITS_TREE_H
#define LB_CONFIG_EDITS_TREE_H

#include "config/config.h"
#include "config/yaml.h"

/*
 * Writes <edits> into <doc>, whose rules have their `defaults`. Appends the edits that were not
 * dropped to <kept>. Returns 0 or -ENOMEM.
 */
int lb_config_edits_apply(const struct lb_config_edits *edits, struct lb_yaml *doc,
			  struct lb_config_edits *kept);
/* Call this when <config> is complete. Sets `origin` of the added backends. */
void lb_config_edits_finish(struct lb_config *config);

#endif
