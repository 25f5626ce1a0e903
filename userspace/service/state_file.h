/* SPDX-License-Identifier: MIT */
/* The file in which the changes made with lbctl outlive the daemon: one JSON object. Any thread. */
#ifndef LB_SERVICE_STATE_FILE_H
#define LB_SERVICE_STATE_FILE_H

#include <jansson.h>

#define LB_STATE_FILE_BYTES_MAX (64u << 20)
#define LB_STATE_FILE_WHY_MAX   200

/* Reads <path>. Returns 0; -ENOENT; or another -errno with the reason in <why>. */
int lb_state_file_read(const char *path, json_t **ret, char why[LB_STATE_FILE_WHY_MAX]);
/*
 * Replaces <path> by a file with <text>. After a crash or a loss of power, the file has the old
 * text or the new one. NULL removes the file. Returns 0 or -errno.
 */
int lb_state_file_write(const char *path, const char *text);

#endif
