/* SPDX-License-Identifier: MIT */
/* See chunks.h. */
#include "kernel/chunks.h"

#include <errno.h>
#include <sys/mman.h>

#include <bpf/bpf.h>
#include <bpf/btf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"
#include "kernel/directory.h"

static size_t chunks_bytes(const struct lb_chunks *c, uint32_t count)
{
	return (size_t)count * c->entries * c->entry_bytes;
}

int lb_chunks_open(struct lb_chunks *ret, const struct bpf_map *directory, uint32_t entry_bytes,
		   uint32_t entries)
{
	struct lb_chunks c = {
		.directory = directory, .entry_bytes = entry_bytes, .entries = entries};

	/* Pages that cannot be written count towards no limit of memory. */
	c.memory = mmap(NULL, chunks_bytes(&c, bpf_map__max_entries(directory)), PROT_READ,
			MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	if (c.memory == MAP_FAILED)
		return -errno;
	*ret = c;
	return 0;
}

/* libbpf 1.1 cannot resize the model of a directory's maps, so this makes the directory itself. */
int lb_chunks_set_size(struct bpf_map *first, struct bpf_map *directory, uint32_t entries,
		       int model_fd)
{
	const struct lb_chunks like = {.entry_bytes = bpf_map__value_size(first),
				       .entries = entries};
	LB_AUTO_CLOSE int made = model_fd < 0 ? lb_chunks_make_typed(&like, "lb_model") : -1;
	LIBBPF_OPTS(bpf_map_create_opts, opts,
		    .inner_map_fd = (uint32_t)(model_fd < 0 ? made : model_fd));
	LB_AUTO_CLOSE int fd = -1;

	if (model_fd < 0 && made < 0)
		return made;
	fd = bpf_map_create(BPF_MAP_TYPE_ARRAY_OF_MAPS, bpf_map__name(directory), sizeof(uint32_t),
			    sizeof(uint32_t), bpf_map__max_entries(directory), &opts);
	if (fd < 0)
		return fd;
	return bpf_map__set_max_entries(first, entries) ?: bpf_map__reuse_fd(directory, fd);
}

int lb_chunks_open_with(struct lb_chunks *ret, const struct bpf_map *directory,
			const struct bpf_map *first)
{
	int r = lb_chunks_open(ret, directory, bpf_map__value_size(first),
			       bpf_map__max_entries(first));

	return r ? r : lb_chunks_add(ret, bpf_map__fd(first));
}

uint32_t lb_chunks_entries(const struct lb_chunks *c)
{
	return __atomic_load_n(&c->count, __ATOMIC_ACQUIRE) * c->entries;
}

void lb_chunks_close(struct lb_chunks *c)
{
	if (c->memory)
		munmap(c->memory, chunks_bytes(c, bpf_map__max_entries(c->directory)));
	*c = (struct lb_chunks){};
}

int lb_chunks_make(const struct lb_chunks *c, const char *name,
		   const struct bpf_map_create_opts *types)
{
	LIBBPF_OPTS(bpf_map_create_opts, opts);

	if (types)
		opts = *types;
	opts.map_flags = BPF_F_MMAPABLE;
	return bpf_map_create(BPF_MAP_TYPE_ARRAY, name, sizeof(uint32_t), c->entry_bytes,
			      c->entries, &opts);
}

/* Describes a key of 4 bytes, and a struct of <bytes> without members. NULL: it failed. */
static struct btf *chunks_describe(uint32_t bytes, struct bpf_map_create_opts *types)
{
	struct btf *btf = btf__new_empty();
	int key = btf ? btf__add_int(btf, "__u32", sizeof(uint32_t), 0) : -1;
	int value = key > 0 ? btf__add_struct(btf, "entry", bytes) : -1;

	if (value < 0 || btf__load_into_kernel(btf)) {
		btf__free(btf);
		return NULL;
	}
	types->btf_fd = (uint32_t)btf__fd(btf);
	types->btf_key_type_id = (uint32_t)key;
	types->btf_value_type_id = (uint32_t)value;
	return btf;
}

int lb_chunks_make_typed(const struct lb_chunks *c, const char *name)
{
	LIBBPF_OPTS(bpf_map_create_opts, types);
	struct btf *btf = chunks_describe(c->entry_bytes, &types);
	int fd = btf ? lb_chunks_make(c, name, &types) : -ENOMEM;

	btf__free(btf);
	return fd;
}

int lb_chunks_add(struct lb_chunks *c, int fd)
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
	__atomic_store_n(&c->count, c->count + 1, __ATOMIC_RELEASE);
	return 0;
}

int lb_chunks_grow(struct lb_chunks *c, const char *name, uint32_t entries)
{
	int r = 0;

	while (!r && c->count * c->entries < entries) {
		LB_AUTO_CLOSE int fd = lb_chunks_make(c, name, NULL);

		r = fd < 0 ? fd : lb_chunks_add(c, fd);
	}
	return r;
}
