/* SPDX-License-Identifier: MIT */
/* The files that keys name and that each reload reads: certificates, access lists, passwords. */
#ifndef LB_CONFIG_FILES_H
#define LB_CONFIG_FILES_H

#include "config/config.h"

#define LB_CONFIG_FILE_KEY_BYTES 384 /* a key may have the host name of a backend in it */

/* <key>: "rules[0].tls.key", for example. */
typedef void (*lb_config_file_fn)(void *arg, const char *key, const char *path);

/* Calls <fn> for each such key of <config>, except in blocks that are turned off. */
void lb_config_each_file(const struct lb_config *config, lb_config_file_fn fn, void *arg);
/* Calls <fn> for each backend that is a socket file. A reload does not need these. */
void lb_config_each_socket(const struct lb_config *config, lb_config_file_fn fn, void *arg);
/* Whether <rule> needs other files than its lists: those that it names, or the system's CAs. */
bool lb_config_reads_files(const struct lb_rule_config *rule);
/* Appends these files to <inputs>, with their present stamps. Returns 0 or -ENOMEM. */
int lb_config_stamp_files(const struct lb_config *config, struct lb_config_inputs *inputs);

#endif
