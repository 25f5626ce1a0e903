/* SPDX-License-Identifier: MIT */
/* Maps a BPF array (BPF_F_MMAPABLE) into the memory of this process. */
#ifndef LB_KERNEL_MAPPING_H
#define LB_KERNEL_MAPPING_H

#include <errno.h>
#include <stddef.h>
#include <sys/mman.h>

/*
 * Maps array <fd> with <entries>. lb_mapping_close() needs the same numbers. 0, or -errno with *ret
 * untouched.
 */
static inline int lb_mapping_open(int fd, size_t entries, size_t entry_bytes, void **ret)
{
	void *p = mmap(NULL, entries * entry_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

	if (p == MAP_FAILED)
		return -errno;
	*ret = p;
	return 0;
}

/* NULL is fine. */
static inline void lb_mapping_close(void *mapping, size_t entries, size_t entry_bytes)
{
	if (mapping)
		munmap(mapping, entries * entry_bytes);
}

#endif
