/* SPDX-License-Identifier: MIT */
/*
 * See map_types.h. The copy only adds types, so the object's numbers of types are valid in it. A
 * type that could not be added has a negative number, and the kernel then refuses the copy.
 */
#include "kernel/map_types.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <unistd.h>

#include <bpf/bpf.h>
#include <bpf/btf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"
#include "base/decimal.h"

/* --- types that print legibly ----------------------------------------------------------------- */

/* Names each value of a byte but 0. bpftool compares the values of an enum as signed numbers. */
static int types_add_hex_byte(struct btf *btf)
{
	int id = btf__add_enum(btf, NULL, 1), r = 0;
	char name[8];

	for (uint32_t v = 1; v <= UINT8_MAX && id > 0 && !r; v++) {
		(void)snprintf(name, sizeof(name), "x%02x", v);
		r = btf__add_enum_value(btf, name, (int8_t)v);
	}
	return r ? r : id;
}

/* An address of either family. IPv4 begins at bit <ipv4_at>. */
static int types_add_either(struct btf *btf, int ipv4, int ipv6, uint32_t ipv4_at)
{
	int id = ipv4_at ? btf__add_struct(btf, NULL, 16) : btf__add_union(btf, NULL, 16);
	int r = btf__add_field(btf, "ipv6", ipv6, 0, 0);

	if (!r)
		r = btf__add_field(btf, "ipv4", ipv4, ipv4_at, 0);
	return r ? r : id;
}

/* A number in this host's byte order. bpftool prints a bit field in hexadecimal. */
static int types_add_hex(struct btf *btf, uint32_t bytes)
{
	int number = btf__add_int(btf, "number", bytes, 0), id = btf__add_struct(btf, NULL, bytes);

	return btf__add_field(btf, "hex", number, 0, bytes * 8) ?: id;
}

/* Lets the typedef <name> stand for <type>. False: the object does not use it. */
static bool types_replace(struct btf *btf, const char *name, int type)
{
	int id = btf__find_by_name_kind(btf, name, BTF_KIND_TYPEDEF);

	/* libbpf has no function that changes a type. */
	if (id > 0)
		((struct btf_type *)(uintptr_t)btf__type_by_id(btf, (uint32_t)id))->type =
			(uint32_t)type;
	return id > 0;
}

/* Replaces the types of all addresses. False: the object has none. */
static bool types_replace_addresses(struct btf *btf)
{
	int byte = btf__add_int(btf, "byte", 1, 0), hex = types_add_hex_byte(btf);
	int ipv4 = btf__add_array(btf, byte, byte, 4), ipv6 = btf__add_array(btf, byte, hex, 16);
	bool used = types_replace(btf, "lb_ipv4", ipv4);

	used |= types_replace(btf, "lb_ipv6", ipv6);
	used |= types_replace(btf, "lb_ip", types_add_either(btf, ipv4, ipv6, 0));
	used |= types_replace(btf, "lb_mapped_ip", types_add_either(btf, ipv4, ipv6, 96));
	used |= types_replace(btf, "lb_mac", btf__add_array(btf, byte, hex, 6));
	used |= types_replace(btf, "lb_acl_ipv4", types_add_hex(btf, 4));
	used |= types_replace(btf, "lb_acl_half", types_add_hex(btf, 8));
	return used;
}

/*
 * Loads the types <raw>, whose last one is an enum without values, with a value for each port but
 * 0. btf__add_enum_value() would take 40 ms for them, and leave 2 MB of heap behind.
 */
static int types_load_with_ports(const void *raw, uint32_t size)
{
	const size_t values_bytes = UINT16_MAX * sizeof(struct btf_enum);
	const size_t bytes = size + values_bytes + UINT16_MAX * sizeof("port_65535");
	struct btf_header *h =
		mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	struct btf_enum *values;
	char *names;
	int fd;

	if (h == MAP_FAILED)
		return -errno;
	/* The names follow the types (Documentation/bpf/btf.rst), so the values go in between. */
	memcpy(h, raw, size);
	values = (void *)((char *)h + h->hdr_len + h->str_off);
	names = memmove(values + UINT16_MAX, values, h->str_len);
	((struct btf_type *)values)[-1].info |= UINT16_MAX;
	for (uint32_t port = 1; port <= UINT16_MAX; port++) {
		values[port - 1] = (struct btf_enum){h->str_len, (int16_t)htons((uint16_t)port)};
		/* The byte behind the digits is still 0. */
		h->str_len = (uint32_t)(lb_decimal(stpcpy(names + h->str_len, "port_"), port) + 1 -
					names);
	}
	h->type_len += (uint32_t)values_bytes;
	h->str_off += (uint32_t)values_bytes;
	fd = bpf_btf_load(h, h->hdr_len + h->str_off + h->str_len, NULL);
	munmap(h, bytes);
	return fd;
}

/* Loads the copy of the object's types. Returns its descriptor, or -1. */
static int types_load_copy(const struct bpf_object *object)
{
	const struct btf *own = bpf_object__btf(object);
	uint32_t size = 0;
	const void *raw = own ? btf__raw_data(own, &size) : NULL;
	struct btf *btf = raw ? btf__new(raw, size) : NULL;
	int fd = -1;

	if (btf && types_replace_addresses(btf)) {
		int port = btf__add_enum(btf, NULL, sizeof(uint16_t));
		bool ports = port > 0 && types_replace(btf, "lb_port", port);

		raw = btf__raw_data(btf, &size);
		if (raw)
			fd = ports ? types_load_with_ports(raw, size)
				   : bpf_btf_load(raw, size, NULL);
	}
	btf__free(btf);
	return MAX(fd, -1);
}

/* Makes <map> with the types <btf_fd>, unless it exists or can have none. Else libbpf makes it. */
static void types_make_map(struct bpf_map *map, int btf_fd)
{
	LIBBPF_OPTS(bpf_map_create_opts, opts, .map_flags = bpf_map__map_flags(map),
		    .btf_fd = (uint32_t)btf_fd, .btf_key_type_id = bpf_map__btf_key_type_id(map),
		    .btf_value_type_id = bpf_map__btf_value_type_id(map));
	enum bpf_map_type type = bpf_map__type(map);
	LB_AUTO_CLOSE int fd = -1;

	if (bpf_map__fd(map) >= 0 || bpf_map__is_internal(map) ||
	    (type != BPF_MAP_TYPE_HASH && type != BPF_MAP_TYPE_LRU_HASH &&
	     type != BPF_MAP_TYPE_LPM_TRIE && type != BPF_MAP_TYPE_ARRAY &&
	     type != BPF_MAP_TYPE_PERCPU_ARRAY))
		return;
	fd = bpf_map_create(type, bpf_map__name(map), bpf_map__key_size(map),
			    bpf_map__value_size(map), bpf_map__max_entries(map), &opts);
	if (fd >= 0)
		(void)bpf_map__reuse_fd(map, fd);
}

int lb_map_types_load(struct bpf_object_skeleton *skeleton)
{
	struct bpf_object *object = *skeleton->obj;
	LB_AUTO_CLOSE int copy = types_load_copy(object);
	int r;

	for (struct bpf_map *m = NULL; copy >= 0 && (m = bpf_object__next_map(object, m));)
		types_make_map(m, copy);
	r = bpf_object__load_skeleton(skeleton);
	/* The programs hold their own types. The object keeps the copy, for later arrays. */
	if (!r && copy >= 0)
		(void)dup3(copy, bpf_object__btf_fd(object), O_CLOEXEC);
	return r;
}

/* --- maps that are made later ----------------------------------------------------------------- */

static int types_make_array(const struct btf *btf, enum bpf_map_type type, const char *name,
			    int value, uint32_t entries, uint32_t flags)
{
	LIBBPF_OPTS(bpf_map_create_opts, opts, .map_flags = flags, .btf_fd = (uint32_t)btf__fd(btf),
		    .btf_key_type_id = (uint32_t)btf__find_by_name(btf, "__u32"),
		    .btf_value_type_id = (uint32_t)value);

	if (value < 0)
		return value;
	return bpf_map_create(type, name, sizeof(uint32_t),
			      (uint32_t)btf__resolve_size(btf, (uint32_t)value), entries, &opts);
}

int lb_map_make_array(const struct bpf_object *object, const char *name, const char *type,
		      uint32_t entries, uint32_t flags)
{
	const struct btf *btf = bpf_object__btf(object);

	return types_make_array(btf, BPF_MAP_TYPE_ARRAY, name,
				btf__find_by_name_kind(btf, type, BTF_KIND_STRUCT), entries, flags);
}

int lb_map_make_per_cpu(const struct bpf_object *object, const char *name, const char *type,
			uint32_t entries)
{
	const struct btf *btf = bpf_object__btf(object);

	return types_make_array(btf, BPF_MAP_TYPE_PERCPU_ARRAY, name,
				btf__find_by_name_kind(btf, type, BTF_KIND_STRUCT), entries, 0);
}

static int types_make_keyed(const struct bpf_object *object, enum bpf_map_type type, uint32_t flags,
			    const char *name, const char *key, const char *value, uint32_t entries)
{
	const struct btf *btf = bpf_object__btf(object);
	int key_id = btf__find_by_name_kind(btf, key, BTF_KIND_STRUCT);
	int value_id = btf__find_by_name_kind(btf, value, BTF_KIND_STRUCT);
	LIBBPF_OPTS(bpf_map_create_opts, opts, .map_flags = flags, .btf_fd = (uint32_t)btf__fd(btf),
		    .btf_key_type_id = (uint32_t)key_id, .btf_value_type_id = (uint32_t)value_id);

	if (key_id < 0 || value_id < 0)
		return MIN(key_id, value_id);
	return bpf_map_create(type, name, (uint32_t)btf__resolve_size(btf, (uint32_t)key_id),
			      (uint32_t)btf__resolve_size(btf, (uint32_t)value_id), entries, &opts);
}

int lb_map_make_lru(const struct bpf_object *object, const char *name, const char *key,
		    const char *value, uint32_t entries)
{
	return types_make_keyed(object, BPF_MAP_TYPE_LRU_HASH, 0, name, key, value, entries);
}

int lb_map_make_hash(const struct bpf_object *object, const char *name, const char *key,
		     const char *value, uint32_t entries)
{
	return types_make_keyed(object, BPF_MAP_TYPE_HASH, BPF_F_NO_PREALLOC, name, key, value,
				entries);
}

int lb_map_make_array_of(const struct lb_map_member *members, const char *name, uint32_t bytes,
			 uint32_t entries, uint32_t flags)
{
	struct btf *btf = btf__new_empty();
	int word, wide, value, r;

	if (!btf)
		return -ENOMEM;
	word = btf__add_int(btf, "__u32", sizeof(uint32_t), 0);
	wide = btf__add_int(btf, "__u64", sizeof(uint64_t), 0);
	value = btf__add_struct(btf, name, bytes);
	r = MIN(value, 0);
	for (const struct lb_map_member *m = members; m && m->name && !r; m++)
		r = btf__add_field(btf, m->name, m->bytes == 8 ? wide : word, m->offset * 8, 0);
	if (!r)
		r = btf__load_into_kernel(btf)
			    ?: types_make_array(btf, BPF_MAP_TYPE_ARRAY, name, value, entries,
						flags);
	btf__free(btf);
	return r;
}

struct lb_map_element lb_map_element_of(const char *map, int fd, const void *key, size_t bytes)
{
	struct lb_map_element e = {.map = map, .key_bytes = (uint32_t)MIN(bytes, sizeof(e.key))};

	e.id = lb_map_info(fd).id;
	memcpy(e.key, key, e.key_bytes);
	return e;
}

struct bpf_map_info lb_map_info(int fd)
{
	struct bpf_map_info info = {};
	uint32_t len = sizeof(info);

	(void)bpf_obj_get_info_by_fd(fd, &info, &len);
	return info;
}
