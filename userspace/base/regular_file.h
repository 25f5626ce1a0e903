/* SPDX-License-Identifier: MIT */
#ifndef LB_BASE_REGULAR_FILE_H
#define LB_BASE_REGULAR_FILE_H

#include <stddef.h>

/*
 * Opens <path> for reading if it is a regular file. So the caller never waits for the other end of
 * a pipe, and can read the contents again. Returns a descriptor, or -errno: -EISDIR for a
 * directory, -ENOTSUP for anything else that is no regular file.
 */
int lb_regular_file_open(const char *path);

/*
 * Reads <fd> to its end, and adds the number of bytes to *used, which starts at 0, also after a
 * failure. 0; -EFBIG: it has <room> bytes or more; -errno.
 */
int lb_read_all(int fd, char *buf, size_t room, size_t *used);

#endif
