/* SPDX-License-Identifier: MIT */
/* See acl_list.h. */
#include "kernel/admission/acl_list.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <string.h>

#include <bpf/bpf.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "kernel/map_types.h"
#include "kernel/mapping.h"

/* The lists whose maps are shared. */
static struct {
	pthread_mutex_t lock;
	struct shared_list {
		const void *nodes;
		int fd; /* -1: the map is not made yet */
	} * all;
	size_t count;
} shared = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct shared_list *acl_list_find(const void *nodes)
{
	for (size_t i = 0; i < shared.count; i++)
		if (shared.all[i].nodes == nodes)
			return &shared.all[i];
	return NULL;
}

void lb_acl_list_share(const void *nodes)
{
	const struct shared_list list = {nodes, -1};

	pthread_mutex_lock(&shared.lock);
	if (!acl_list_find(nodes))
		(void)LB_ARRAY_APPEND(shared.all, shared.count, list);
	pthread_mutex_unlock(&shared.lock);
}

void lb_acl_list_unshare(const void *nodes)
{
	struct shared_list *list;

	pthread_mutex_lock(&shared.lock);
	list = acl_list_find(nodes);
	if (list) {
		lb_cleanup_close(&list->fd);
		*list = shared.all[--shared.count];
	}
	if (!shared.count)
		free(LB_TAKE_PTR(shared.all));
	pthread_mutex_unlock(&shared.lock);
}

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

/* The same, but a shared list gets its map only once. */
static int acl_list_get(const struct bpf_object *object, const char *name, const char *type,
			const void *nodes, uint32_t count, uint32_t node_bytes)
{
	struct shared_list *list;
	int fd;

	pthread_mutex_lock(&shared.lock);
	list = acl_list_find(nodes);
	fd = list && list->fd >= 0 ? list->fd
				   : acl_list_make(object, name, type, nodes, count, node_bytes);
	if (list && fd >= 0) {
		list->fd = fd;
		fd = fcntl(fd, F_DUPFD_CLOEXEC, 0);
		fd = fd < 0 ? -errno : fd;
	}
	pthread_mutex_unlock(&shared.lock);
	return fd;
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
	LB_AUTO_CLOSE int four =
		acl_list_get(object, "lb_acl_v4_list", "lb_acl_v4_node", v4, v4_count, sizeof(*v4));
	LB_AUTO_CLOSE int six =
		acl_list_get(object, "lb_acl_v6_list", "lb_acl_v6_node", v6, v6_count, sizeof(*v6));
	int r = acl_list_change(v4_fd, rule, four);

	return r ? r : acl_list_change(v6_fd, rule, six);
}

void lb_acl_list_remove(int v4_fd, int v6_fd, uint32_t rule)
{
	(void)bpf_map_delete_elem(v4_fd, &rule);
	(void)bpf_map_delete_elem(v6_fd, &rule);
}
