/* SPDX-License-Identifier: MIT */
/* Maps BPF arrays (BPF_F_MMAPABLE) into the memory of this process. */
#ifndef LB_KERNEL_MAPPING_H
#define LB_KERNEL_MAPPING_H

#include <stddef.h>
#include <sys/uio.h>

#define LB_MAPPINGS_MAX 8

/* Mappings that end together. All zero: none. */
struct lb_mappings {
	struct iovec all[LB_MAPPINGS_MAX];
	size_t count;
};

/* Maps <bytes> of the array <fd>, and sets the pointer at <ret>. Returns 0 or -errno. */
int lb_mappings_add(struct lb_mappings *m, int fd, size_t bytes, void *ret);
void lb_mappings_close(struct lb_mappings *m);

#endif
