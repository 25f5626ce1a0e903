/* SPDX-License-Identifier: MIT */
/*
 * A BPF array that grows while programs use it. The kernel allocates an array whole, so this one
 * consists of arrays of one size, its chunks. Programs find them by bpf/lib/chunks.h.
 * The daemon sees all chunks as one array, which never moves. Entries beyond the last chunk read as
 * zeros, and cannot be written. One thread at a time may add chunks; each blocks it for an RCU
 * grace period.
 */
#ifndef LB_KERNEL_CHUNKS_H
#define LB_KERNEL_CHUNKS_H

#include <stdint.h>

#include "kernel/map_types.h"

struct bpf_map;

struct lb_chunks {
	const struct bpf_map *directory; /* the array of maps in which programs find the chunks */
	const struct bpf_object *object;
	const char *type; /* the name of the struct in <object> that an entry is */
	uint32_t entry_bytes;
	uint32_t entries; /* in each chunk; together they fill whole pages */
	uint32_t count;   /* atomic: chunks so far */
	void *memory;
};

/* Reserves addresses for as many chunks as <directory> can hold. Returns 0 or -errno. */
int lb_chunks_open(struct lb_chunks *ret, const struct bpf_object *object,
		   const struct bpf_map *directory, const char *type, uint32_t entries);
/*
 * Before the object is loaded: gives <first> and all later chunks <entries>. <model_fd> is such a
 * chunk, or -1 if none exists yet. Returns 0 or -errno.
 */
int lb_chunks_set_size(struct bpf_map *first, struct bpf_map *directory, uint32_t entries,
		       int model_fd);
/* As lb_chunks_open(), for a table whose first chunk is the loaded map <first>. */
int lb_chunks_open_with(struct lb_chunks *ret, const struct bpf_object *object,
			const struct bpf_map *directory, const char *type,
			const struct bpf_map *first);
/* Number of entries in all chunks so far. Any thread. */
uint32_t lb_chunks_entries(const struct lb_chunks *c);
/* Harmless on a zeroed struct. The directory keeps its chunks. */
void lb_chunks_close(struct lb_chunks *c);

/* Makes an array that can be a chunk of <c>. Returns a descriptor or -errno. */
int lb_chunks_make(const struct lb_chunks *c, const char *name);
/*
 * Makes the array <fd>, which stays the caller's, the next chunk. Returns 0 or -errno; -ENOSPC: the
 * directory is full.
 */
int lb_chunks_add(struct lb_chunks *c, int fd);
/* Adds new chunks until there are at least <entries>. Errors: see lb_chunks_add(). */
int lb_chunks_grow(struct lb_chunks *c, const char *name, uint32_t entries);
/* Where bpftool finds entry <index>. <map> is the name to show. */
struct lb_map_element lb_chunks_element(const struct lb_chunks *c, const char *map, uint32_t index);

/*
 * Puts the map <fd> into <slot> of a directory, unless it is there already: each change waits for
 * an RCU grace period (maybe_wait_bpf_programs()). Returns 0 or -errno.
 */
int lb_directory_put(int directory_fd, uint32_t slot, int fd);

#endif
