/* SPDX-License-Identifier: MIT */
/*
 * A table that grows while programs use it: CHUNKS in lb/nat_rule.h. The daemon sees all chunks as
 * one array, which never moves. Entries beyond the last chunk read as zeros. One thread at a time
 * may add chunks.
 */
#ifndef LB_KERNEL_NAT_CHUNKS_H
#define LB_KERNEL_NAT_CHUNKS_H

#include <stdint.h>

struct bpf_map;
struct bpf_map_create_opts;

struct lb_nat_chunks {
	const struct bpf_map *directory; /* the array of maps in which programs find the chunks */
	uint32_t entry_bytes;
	uint32_t entries; /* in each chunk; together they fill whole pages */
	uint32_t count;   /* chunks so far */
	void *memory;
};

/* Reserves addresses for as many chunks as <directory> can hold. Returns 0 or -errno. */
int lb_nat_chunks_open(struct lb_nat_chunks *ret, const struct bpf_map *directory,
		       uint32_t entry_bytes, uint32_t entries);
/* Harmless on a zeroed struct. The directory keeps its chunks. */
void lb_nat_chunks_close(struct lb_nat_chunks *c);

/*
 * Makes an array that can be a chunk of <c>. <types> names its BTF, or is NULL. Returns a
 * descriptor or -errno.
 */
int lb_nat_chunks_make(const struct lb_nat_chunks *c, const char *name,
		       const struct bpf_map_create_opts *types);
/*
 * Makes the array <fd>, which stays the caller's, the next chunk. Returns 0 or -errno; -ENOSPC: the
 * directory is full.
 */
int lb_nat_chunks_add(struct lb_nat_chunks *c, int fd);
/* Adds new chunks until there are at least <entries>. Errors: see lb_nat_chunks_add(). */
int lb_nat_chunks_grow(struct lb_nat_chunks *c, const char *name, uint32_t entries);

#endif
