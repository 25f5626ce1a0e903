/* SPDX-License-Identifier: MIT */
/* A directory is a BPF array of maps (BPF_MAP_TYPE_ARRAY_OF_MAPS). */
#ifndef LB_KERNEL_DIRECTORY_H
#define LB_KERNEL_DIRECTORY_H

#include <stdint.h>

#include <bpf/bpf.h>

/*
 * Puts the map <fd> into <slot>, unless it is there already: each change waits for an RCU grace
 * period (maybe_wait_bpf_programs()). Returns 0 or -errno.
 */
static inline int lb_directory_put(int directory_fd, uint32_t slot, int fd)
{
	struct bpf_map_info info = {};
	uint32_t len = sizeof(info), id;

	if (!bpf_map_lookup_elem(directory_fd, &slot, &id) &&
	    !bpf_obj_get_info_by_fd(fd, &info, &len) && info.id == id)
		return 0;
	return bpf_map_update_elem(directory_fd, &slot, &fd, BPF_ANY);
}

#endif
