/* SPDX-License-Identifier: MIT */
/* Singular and plural in messages for people. */
#ifndef LB_BASE_PLURAL_H
#define LB_BASE_PLURAL_H

#include <inttypes.h>
#include <stdio.h>

#define LB_COUNTED_BYTES 48

static inline const char *lb_plural(uint64_t n, const char *one, const char *many)
{
	return n == 1 ? one : many;
}

static inline const char *lb_counted(char buf[LB_COUNTED_BYTES], uint64_t n, const char *noun)
{
	(void)snprintf(buf, LB_COUNTED_BYTES, "%" PRIu64 " %s%s", n, noun, lb_plural(n, "", "s"));
	return buf;
}

/* "1 flow" or "2 flows", for a noun whose plural adds an s. Lives until the end of the block. */
#define LB_COUNTED(n, noun) lb_counted((char[LB_COUNTED_BYTES]){0}, n, noun)

#endif
