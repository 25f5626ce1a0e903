/* SPDX-License-Identifier: MIT */
/* The values of a `tls` block that may stand for several files, or for none. */
#ifndef LB_CONFIG_TLS_FILES_H
#define LB_CONFIG_TLS_FILES_H

#include "config/config.h"

#define LB_TLS_FOLDER_FILES_MAX 4096

/* `cert`, `key` and `ocsp` of the block itself, like an entry of `certificates`. */
struct lb_certificate_config lb_config_own_certificate(const struct lb_tls_config *tls);

/* <files> lasts for the call only. A result other than 0 ends the walk. */
typedef int (*lb_certificate_fn)(void *arg, const struct lb_certificate_config *files);

/*
 * Calls <fn> for each certificate in the folder <of>->cert, in the order of the names, with
 * NAME.key and NAME.ocsp where they exist. Returns 0, what <fn> has returned, or -errno of the
 * folder: -ENOTDIR if it is none, -ENODATA if it has no certificate, -E2BIG if it has too many.
 */
int lb_config_each_in_folder(const struct lb_certificate_config *of, lb_certificate_fn fn,
			     void *arg);

/* The file that `dhparam` names. NULL: the key is not set, or has one of its words. */
const char *lb_config_dhparam_file(const struct lb_tls_config *tls);

#endif
