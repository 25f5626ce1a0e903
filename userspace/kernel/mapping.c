/* SPDX-License-Identifier: MIT */
/* See mapping.h. */
#include "kernel/mapping.h"

#include <errno.h>
#include <string.h>
#include <sys/mman.h>

int lb_mappings_add(struct lb_mappings *m, int fd, size_t bytes, void *ret)
{
	void *memory;

	if (m->count == LB_MAPPINGS_MAX)
		return -ENOSPC;
	memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	if (memory == MAP_FAILED)
		return -errno;
	m->all[m->count++] = (struct iovec){memory, bytes};
	memcpy(ret, &memory, sizeof(memory));
	return 0;
}

void lb_mappings_close(struct lb_mappings *m)
{
	for (size_t i = 0; i < m->count; i++)
		munmap(m->all[i].iov_base, m->all[i].iov_len);
	m->count = 0;
}
