/* SPDX-License-Identifier: MIT */
/* Lets a load of the texts in force do without the certificates and passwords that they name. */
#ifndef LB_CONFIG_KEPT_FILES_H
#define LB_CONFIG_KEPT_FILES_H

#include "config/config.h"

/*
 * Gives the new rules of <config> the digests and passwords of <before>, which was made of the same
 * texts. Returns 0; -ENOENT if a backend has files that <before> has not read; or -ENOMEM.
 */
int lb_config_keep_files(struct lb_config *config, const struct lb_config *before);

#endif
