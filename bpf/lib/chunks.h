/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Arrays that grow in chunks: see userspace/kernel/chunks.h. */
#ifndef LB_BPF_LIB_CHUNKS_H
#define LB_BPF_LIB_CHUNKS_H

#include <lb/limits.h>

#include "lib/hook.h"

/* Declares a directory that the daemon makes before load (lb_chunks_set_size()). */
#define CHUNKS_DIRECTORY(directory)                       \
	struct {                                          \
		__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS); \
		__uint(max_entries, LB_CHUNKS_MAX);       \
		__type(key, __u32);                       \
		__type(value, __u32);                     \
	} directory SEC(".maps")

/*
 * The types of the model of a directory's arrays. clang 14 describes a struct there only if it has
 * no name, or is a member of such a one.
 */
#define CHUNKS_TYPES(type)  \
	__type(key, __u32); \
	__type(             \
		value, struct { type entry; })

/* Returns entry <index> of the table whose chunks in <directory> have <entries> each, or NULL. */
static __always_inline void *chunks_entry_of(void *directory, __u32 entries, __u32 index)
{
	__u32 key = index / entries;
	void *chunk = bpf_map_lookup_elem(directory, &key);

	key = index % entries;
	return chunk ? bpf_map_lookup_elem(chunk, &key) : NULL;
}

#endif
