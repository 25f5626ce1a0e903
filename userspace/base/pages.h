/* SPDX-License-Identifier: MIT */
/*
 * Zeroed memory whose pages cost nothing until they are written. calloc() promises that only for
 * fresh memory: it clears all of a block that was used before.
 */
#ifndef LB_BASE_PAGES_H
#define LB_BASE_PAGES_H

#include <stddef.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

/* malloc(3) maps a block of this size anew. */
#define LB_PAGES_LARGE_BYTES (128u * 1024)

/* NULL: there is no memory. */
static inline void *lb_pages_new(size_t bytes)
{
	void *p = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

	return p == MAP_FAILED ? NULL : p;
}

/*
 * Gets the pages of a large block that is about to be written, of any origin. One call costs less
 * than a fault for each page. Linux before 5.14 refuses it, which does no harm.
 */
static inline void lb_pages_fill(void *p, size_t bytes)
{
	const size_t before = (uintptr_t)p % (size_t)getpagesize();

	if (bytes >= LB_PAGES_LARGE_BYTES)
		(void)madvise((char *)p - before, before + bytes, MADV_POPULATE_WRITE);
}

static inline void lb_pages_free(void *p, size_t bytes)
{
	if (p)
		(void)munmap(p, bytes);
}

#endif
