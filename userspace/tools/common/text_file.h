/* SPDX-License-Identifier: MIT */
/* Small files through which programs of one pod tell each other something. */
#ifndef LB_TOOLS_TEXT_FILE_H
#define LB_TOOLS_TEXT_FILE_H

#include <stddef.h>
#include <sys/types.h>

/* Replaces the file in one step, so that no reader sees a part of it. Returns 0 or -errno. */
int lb_text_file_replace(const char *path, const char *text, mode_t mode);
/* Reads up to <size> - 1 bytes into <ret>, which is a string in any case. Returns 0 or -errno. */
int lb_text_file_read(const char *path, char *ret, size_t size);

#endif
