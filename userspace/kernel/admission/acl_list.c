/* SPDX-License-Identifier: MIT */
/* See acl_list.h. */
#include "kernel/admission/acl_list.h"

#include <errno.h>
#include <string.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "kernel/map_types.h"
#include "kernel/mapping.h"

/* Makes a map with the <count> nodes of a list. Returns its descriptor or -errno. */
static int acl_list_make(const struct bpf_object *object, const char *name, const char *type,
			 const void *nodes, uint32_t count, uint32_t node_bytes)
{
	LB_AUTO_CLOSE int fd =
		lb_map_make_array(object, name, type, count, BPF_F_INNER_MAP | BPF_F_MMAPABLE);
	LB_AUTO(lb_mappings_close) struct lb_mappings mappings = {};
	size_t bytes = (size_t)count * node_bytes;
	void *to;
	int r = fd < 0 ? fd : lb_mappings_add(&mappings, fd, bytes, &to);

	if (r)
		return r;
	memcpy(to, nodes, bytes);
	return LB_TAKE_FD(fd);
}

/* Puts the list into the outer table, which then keeps it and releases the previous one. */
static int acl_list_change(int outer_fd, uint32_t rule, int list)
{
	if (list < 0)
		return list;
	return bpf_map_update_elem(outer_fd, &rule, &list, BPF_ANY) ? -errno : 0;
}

int lb_acl_list_put(const struct bpf_object *object, int v4_fd, int v6_fd, uint32_t rule,
		    const struct lb_acl_v4_node *v4, uint32_t v4_count,
		    const struct lb_acl_v6_node *v6, uint32_t v6_count)
{
	LB_AUTO_CLOSE int four = acl_list_make(object, "lb_acl_v4_list", "lb_acl_v4_node", v4,
					       v4_count, sizeof(*v4));
	LB_AUTO_CLOSE int six = acl_list_make(object, "lb_acl_v6_list", "lb_acl_v6_node", v6,
					      v6_count, sizeof(*v6));
	int r = acl_list_change(v4_fd, rule, four);

	return r ? r : acl_list_change(v6_fd, rule, six);
}

void lb_acl_list_remove(int v4_fd, int v6_fd, uint32_t rule)
{
	(void)bpf_map_delete_elem(v4_fd, &rule);
	(void)bpf_map_delete_elem(v6_fd, &rule);
}
