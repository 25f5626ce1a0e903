/* SPDX-License-Identifier: MIT */
/*
 * Reads files that list address prefixes: one per line; '#' and ';' begin a comment. Blanks around
 * an entry do not count, whatever their kind (see base/blank.h).
 */
#ifndef LB_CONFIG_PREFIX_FILE_H
#define LB_CONFIG_PREFIX_FILE_H

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "config/prefix.h"

/* Most entries that one file may have. */
#define LB_PREFIX_FILE_MAX 4194304u

struct lb_prefixes {
	struct lb_prefix *all;
	size_t count;
	uint64_t
		serial; /* lists of files with the same number are equal: see config/list_files.h */
};

/*
 * Reads <in> from its current position to the end. Returns 0 with *ret to be freed by
 * lb_prefixes_free(); -EINVAL with the number of the first wrong line in *line and a sentence about
 * it in <text>; -ENOMEM; or the error of reading. *ret is untouched on failure.
 */
int lb_prefix_file_read(FILE *in, struct lb_prefixes *ret, size_t *line, char *text, size_t size);
/* Frees the entries and leaves the list empty. */
void lb_prefixes_free(struct lb_prefixes *p);

#endif
