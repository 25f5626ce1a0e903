/* SPDX-License-Identifier: MIT */
/* See hop_table.h. */
#include "kernel/xdp/hop_table.h"

#include <errno.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>

#include "kernel/xdp/program.h"

static int hop_table_on_report(void *arg, void *data, size_t size)
{
	struct lb_xdp_hop_table *t = arg;

	return size < sizeof(struct lb_xdp_neighbour) || t->on_used(t, data) ? 0 : -EAGAIN;
}

int lb_xdp_hop_table_open(struct lb_xdp_hop_table *t, const struct lb_xdp_program *p)
{
	t->hops_fd = lb_xdp_program_map_fd(p, "lb_xdp_hops");
	t->fd = lb_xdp_program_map_fd(p, "lb_xdp_used");
	t->reports = ring_buffer__new(t->fd, hop_table_on_report, t, NULL);
	return t->reports ? 0 : -errno;
}

void lb_xdp_hop_table_close(struct lb_xdp_hop_table *t)
{
	ring_buffer__free(t->reports);
	t->reports = NULL;
}

void lb_xdp_hop_table_read(struct lb_xdp_hop_table *t)
{
	(void)ring_buffer__consume(t->reports);
}

int lb_xdp_hop_table_set(const struct lb_xdp_hop_table *t, const struct lb_xdp_neighbour *n,
			 const struct lb_xdp_hop *hop)
{
	int err = hop ? bpf_map_update_elem(t->hops_fd, n, hop, BPF_ANY) : 0;

	if (!hop || err)
		(void)bpf_map_delete_elem(t->hops_fd, n);
	return err;
}

void lb_xdp_hop_table_filter(const struct lb_xdp_hop_table *t,
			     bool (*stays)(void *arg, const struct lb_xdp_neighbour *n,
					   const struct lb_xdp_hop *hop),
			     void *arg)
{
	struct lb_xdp_neighbour next;
	bool more = !bpf_map_get_next_key(t->hops_fd, NULL, &next);

	for (__u32 i = 0; more && i < LB_XDP_HOPS_MAX; i++) {
		const struct lb_xdp_neighbour n = next;
		struct lb_xdp_hop hop;

		/* After a key that is gone, the kernel would begin again. */
		more = !bpf_map_get_next_key(t->hops_fd, &n, &next);
		if (!bpf_map_lookup_elem(t->hops_fd, &n, &hop) && !stays(arg, &n, &hop))
			(void)bpf_map_delete_elem(t->hops_fd, &n);
	}
}
