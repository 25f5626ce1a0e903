/* SPDX-License-Identifier: MIT */
/* See chunks.h. */
#include "kernel/chunks.h"

#include <errno.h>
#include <string.h>
#include <sys/mman.h>

#include <bpf/bpf.h>
#include <bpf/btf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"

static size_t chunks_bytes(const struct lb_chunks *c, uint32_t count)
{
	return (size_t)count * c->entries * c->entry_bytes;
}

int lb_chunks_open(struct lb_chunks *ret, const struct bpf_object *object,
		   const struct bpf_map *directory, const char *type, uint32_t entries)
{
	const struct btf *btf = bpf_object__btf(object);
	int id = btf__find_by_name_kind(btf, type, BTF_KIND_STRUCT);
	struct lb_chunks c = {
		.object = object, .directory = directory, .type = type, .entries = entries};

	if (id < 0)
		return id;
	c.entry_bytes = btf__type_by_id(btf, (uint32_t)id)->size;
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
	/* Linux 6.1 takes chunks with BTF only if the model has BTF (bpf_map_meta_equal()). */
	LB_AUTO_CLOSE int made =
		model_fd >= 0 ? -1
			      : lb_map_make_array_of(NULL, "lb_model", bpf_map__value_size(first),
						     entries, BPF_F_MMAPABLE);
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

int lb_chunks_open_with(struct lb_chunks *ret, const struct bpf_object *object,
			const struct bpf_map *directory, const char *type,
			const struct bpf_map *first)
{
	int r = lb_chunks_open(ret, object, directory, type, bpf_map__max_entries(first));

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

int lb_chunks_make(const struct lb_chunks *c, const char *name)
{
	return lb_map_make_array(c->object, name, c->type, c->entries, BPF_F_MMAPABLE);
}

int lb_directory_put(int directory_fd, uint32_t slot, int fd)
{
	uint32_t id;

	if (!bpf_map_lookup_elem(directory_fd, &slot, &id) && lb_map_info(fd).id == id)
		return 0;
	return bpf_map_update_elem(directory_fd, &slot, &fd, BPF_ANY);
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
		LB_AUTO_CLOSE int fd = lb_chunks_make(c, name);

		r = fd < 0 ? fd : lb_chunks_add(c, fd);
	}
	return r;
}

struct lb_map_element lb_chunks_element(const struct lb_chunks *c, const char *map, uint32_t index)
{
	uint32_t chunk = index / c->entries, key = index % c->entries;
	struct lb_map_element e = {.map = map, .key_bytes = sizeof(key)};

	memcpy(e.key, &key, sizeof(key));
	/* A directory answers with the id of the chunk. */
	(void)bpf_map_lookup_elem(bpf_map__fd(c->directory), &chunk, &e.id);
	return e;
}
