/* SPDX-License-Identifier: MIT */
/*
 * The types (BTF) by which bpftool prints our maps. It prints a number in this host's byte order,
 * so 192.0.2.7:44088 would be 117571776 and 14508. The maps therefore get a copy of their object's
 * types, in which those of lb/address.h describe the same bytes differently:
 *
 *	lb_ipv4              [192,0,2,7]
 *	lb_ipv6, lb_mac      ["x20","x01","x0d","xb8",0, ..]
 *	lb_ip, lb_mapped_ip  both as "ipv4" and as "ipv6"
 *	lb_port              "port_44088"
 *
 * BTF knows no byte order, so a port is an enum with a name for each value. That takes 1.2 MB of
 * kernel memory for each object. An adopted map keeps the types that it was made with.
 */
#ifndef LB_KERNEL_MAP_TYPES_H
#define LB_KERNEL_MAP_TYPES_H

#include <stddef.h>
#include <stdint.h>

struct bpf_map_info;
struct bpf_object;
struct bpf_object_skeleton;

/* As bpf_object__load_skeleton(). If the copy cannot be made, the maps get the object's types. */
int lb_map_types_load(struct bpf_object_skeleton *skeleton);

/* Makes an array of struct <type>, which the loaded <object> has. A descriptor or -errno. */
int lb_map_make_array(const struct bpf_object *object, const char *name, const char *type,
		      uint32_t entries, uint32_t flags);

/* The same for an array that has its entries once for each possible CPU. */
int lb_map_make_per_cpu(const struct bpf_object *object, const char *name, const char *type,
			uint32_t entries);

/* The same for an LRU hash from struct <key> to struct <value>. */
int lb_map_make_lru(const struct bpf_object *object, const char *name, const char *key,
		    const char *value, uint32_t entries);

/* The same for a hash whose entries are allocated as they come. */
int lb_map_make_hash(const struct bpf_object *object, const char *name, const char *key,
		     const char *value, uint32_t entries);

/* An unsigned number of 4 or 8 bytes in a struct. */
struct lb_map_member {
	const char *name; /* NULL: the list ends */
	uint32_t offset, bytes;
};

/* As lb_map_make_array(), for a struct of <bytes> that is in no loaded object. */
int lb_map_make_array_of(const struct lb_map_member *members, const char *name, uint32_t bytes,
			 uint32_t entries, uint32_t flags);

/* An element of a map, as `bpftool map lookup id ID key BYTES` finds it. */
struct lb_map_element {
	const char *map; /* its name, a static string */
	uint32_t id;     /* 0: unknown */
	uint32_t key_bytes;
	uint8_t key[36];
};

/* The element <key> of the map <fd>. */
struct lb_map_element lb_map_element_of(const char *map, int fd, const void *key, size_t bytes);

/* What the kernel says about map <fd>. All zero if <fd> is not open. */
struct bpf_map_info lb_map_info(int fd);

#endif
