/* SPDX-License-Identifier: MIT */
/* See program.h. */
#include "kernel/xdp/program.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "kernel/graft/load.h"
#include "kernel/graft/table.h"
#include "kernel/object.h"
#include "xdp_graft.skel.h"

struct lb_xdp_program {
	struct lb_object object;
	struct xdp_graft *skel;
	struct lb_xdp_shared *shared;
	int udp_flows_fd; /* atomic; -1: there is none */
};

static int program_load_xdp(struct lb_xdp_program *p, const struct lb_graft_table *t, char *detail,
			    size_t size)
{
	const struct lb_object_map maps[] = {{"lb_xdp_shared", .memory = &p->shared}, {}};

	p->udp_flows_fd = -1;
	p->skel = LB_OBJECT_OPEN(&p->object, xdp_graft);
	if (p->skel)
		p->skel->rodata->graft_chunk_bits = lb_graft_table_chunk_bits(t);
	lb_object_share(&p->object, lb_graft_table_object(t));
	return lb_object_load(&p->object, maps, detail, size);
}

int lb_xdp_program_open(struct lb_xdp_program **ret, const struct lb_graft_table *t, char *detail,
			size_t size)
{
	LB_AUTO(lb_xdp_program_close) struct lb_xdp_program *p = calloc(1, sizeof(*p));
	int err = p ? program_load_xdp(p, t, detail, size)
		    : lb_object_no_memory("xdp_graft", detail, size);

	if (!err)
		*ret = LB_TAKE_PTR(p);
	return err;
}

int lb_xdp_program_try(const struct lb_graft_load *graft, char *detail, size_t size)
{
	LB_AUTO(lb_object_close) struct lb_object object = {};

	(void)LB_OBJECT_OPEN(&object, xdp_graft);
	lb_object_share(&object, &graft->object);
	return lb_object_load(&object, NULL, detail, size);
}

void lb_xdp_program_close(struct lb_xdp_program **program)
{
	struct lb_xdp_program *p = LB_TAKE_PTR(*program);

	if (!p)
		return;
	if (p->shared)
		__atomic_store_n(&p->shared->until_ns, 0, __ATOMIC_RELAXED);
	lb_cleanup_close(&p->udp_flows_fd);
	lb_object_close(&p->object);
	free(p);
}

int lb_xdp_program_fd(const struct lb_xdp_program *p)
{
	return bpf_program__fd(p->skel->progs.xdp_graft);
}

struct lb_xdp_shared *lb_xdp_program_shared(const struct lb_xdp_program *p)
{
	return p->shared;
}

const struct lb_object *lb_xdp_program_object(const struct lb_xdp_program *p)
{
	return &p->object;
}

int lb_xdp_program_map_fd(const struct lb_xdp_program *p, const char *name)
{
	return lb_object_fd(&p->object, name);
}

int lb_xdp_program_set_port(const struct lb_xdp_program *p, uint32_t number, uint32_t ifindex)
{
	int fd = bpf_map__fd(p->skel->maps.lb_xdp_ports);

	return ifindex ? bpf_map_update_elem(fd, &number, &ifindex, BPF_ANY)
		       : bpf_map_delete_elem(fd, &number);
}

int lb_xdp_program_set_udp_flows(struct lb_xdp_program *p, int map_fd)
{
	int fd = p->udp_flows_fd < 0 ? fcntl(map_fd, F_DUPFD_CLOEXEC, 0) : p->udp_flows_fd;

	if (fd < 0)
		return -errno;
	__atomic_store_n(&p->udp_flows_fd, fd, __ATOMIC_RELEASE);
	return 0;
}

int lb_xdp_program_read_udp_flow(const struct lb_xdp_program *p, uint32_t entry,
				 struct lb_udp_flow *ret)
{
	return bpf_map_lookup_elem(__atomic_load_n(&p->udp_flows_fd, __ATOMIC_ACQUIRE), &entry,
				   ret);
}

uint64_t lb_xdp_program_sent(const struct lb_xdp_program *p, uint32_t in, uint32_t out)
{
	return lb_object_count(bpf_map__fd(p->skel->maps.lb_xdp_sent), lb_xdp_pair(in, out));
}

int lb_xdp_program_clear_sent(const struct lb_xdp_program *p, uint32_t number)
{
	int fd = bpf_map__fd(p->skel->maps.lb_xdp_sent), cpus = libbpf_num_possible_cpus();
	LB_AUTO_FREE uint64_t *zeros = cpus > 0 ? calloc((size_t)cpus, sizeof(*zeros)) : NULL;
	int err = zeros ? 0 : -ENOMEM;

	for (uint32_t i = 0; i < 2 * LB_XDP_IFACES_MAX && !err; i++) {
		uint32_t pair = i % 2 ? lb_xdp_pair(number, i / 2) : lb_xdp_pair(i / 2, number);

		err = bpf_map_update_elem(fd, &pair, zeros, BPF_ANY);
	}
	return err;
}

uint64_t lb_xdp_program_passed(const struct lb_xdp_program *p, enum lb_xdp_pass why)
{
	return lb_object_count(bpf_map__fd(p->skel->maps.lb_xdp_passed), why);
}
