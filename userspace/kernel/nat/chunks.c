/* SPDX-License-Identifier: MIT */
/* See chunks.h. */
#include "kernel/nat/chunks.h"

#include <errno.h>
#include <sys/mman.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"
#include "kernel/directory.h"

static size_t chunks_bytes(const struct lb_nat_chunks *c, uint32_t count)
{
	return (size_t)count * c->entries * c->entry_bytes;
}

int lb_nat_chunks_open(struct lb_nat_chunks *ret, const struct bpf_map *directory,
		       uint32_t entry_bytes, uint32_t entries)
{
	struct lb_nat_chunks c = {
		.directory = directory, .entry_bytes = entry_bytes, .entries = entries};

	/* Pages that cannot be written count towards no limit of memory. */
	c.memory = mmap(NULL, chunks_bytes(&c, bpf_map__max_entries(directory)), PROT_READ,
			MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	if (c.memory == MAP_FAILED)
		return -errno;
	*ret = c;
	return 0;
}

void lb_nat_chunks_close(struct lb_nat_chunks *c)
{
	if (c->memory)
		munmap(c->memory, chunks_bytes(c, bpf_map__max_entries(c->directory)));
	*c = (struct lb_nat_chunks){};
}

int lb_nat_chunks_make(const struct lb_nat_chunks *c, const char *name,
		       const struct bpf_map_create_opts *types)
{
	LIBBPF_OPTS(bpf_map_create_opts, opts);

	if (types)
		opts = *types;
	opts.map_flags = BPF_F_MMAPABLE;
	return bpf_map_create(BPF_MAP_TYPE_ARRAY, name, sizeof(uint32_t), c->entry_bytes,
			      c->entries, &opts);
}

int lb_nat_chunks_add(struct lb_nat_chunks *c, int fd)
{
	int r;

	if (c->count == bpf_map__max_entries(c->directory))
		return -ENOSPC;
	/* The kernel refuses a map of another type or size. */
	r = lb_directory_put(bpf_map__fd(c->directory), c->count, fd);
	if (r)
		return r;
	if (mmap((char *)c->memory + chunks_bytes(c, c->count), chunks_bytes(c, 1),
		 PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, 0) == MAP_FAILED)
		return -errno;
	c->count++;
	return 0;
}

int lb_nat_chunks_grow(struct lb_nat_chunks *c, const char *name, uint32_t entries)
{
	int r = 0;

	while (!r && c->count * c->entries < entries) {
		LB_AUTO_CLOSE int fd = lb_nat_chunks_make(c, name, NULL);

		r = fd < 0 ? fd : lb_nat_chunks_add(c, fd);
	}
	return r;
}
