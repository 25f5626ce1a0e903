/* SPDX-License-Identifier: MIT */
/* See tcx.h. */
#include "kernel/tcx.h"

#include <errno.h>
#include <string.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>
#include <linux/bpf.h>

#include "base/cleanup.h"

/* include/uapi/linux/bpf.h, since 6.6. */
#define BPF_TCX_INGRESS   ((enum bpf_attach_type)46)
#define BPF_TCX_EGRESS    ((enum bpf_attach_type)47)
#define BPF_LINK_TYPE_TCX 11u

/* Older kernels do not know the attach type, and answer -EINVAL (bpf_prog_query, link_create). */
static int tcx_translate(int err)
{
	return err == -EINVAL ? -EOPNOTSUPP : err;
}

static int tcx_query(uint32_t ifindex, enum bpf_attach_type direction, struct lb_tcx_programs *ret)
{
	struct lb_tcx_programs found = {};
	LIBBPF_OPTS(bpf_prog_query_opts, o, .prog_ids = found.id, .prog_cnt = LB_TCX_PROGRAMS_MAX);
	int r = bpf_prog_query_opts((int)ifindex, direction, &o);

	/* The kernel answers -ENOENT for an interface that never had a program (tcx_prog_query). */
	if (r == -ENOENT)
		o.prog_cnt = 0;
	else if (r)
		return tcx_translate(r);
	found.count = o.prog_cnt;
	*ret = found;
	return 0;
}

int lb_tcx_programs(uint32_t ifindex, struct lb_tcx_programs *ret)
{
	return tcx_query(ifindex, BPF_TCX_INGRESS, ret);
}

int lb_tcx_egress_programs(uint32_t ifindex, struct lb_tcx_programs *ret)
{
	return tcx_query(ifindex, BPF_TCX_EGRESS, ret);
}

int lb_tcx_find(const struct lb_tcx_programs *p, uint32_t id)
{
	for (size_t i = 0; i < p->count; i++)
		if (p->id[i] == id)
			return (int)i;
	return -ENOENT;
}

int lb_tcx_attach(uint32_t ifindex, int prog_fd)
{
	int fd = bpf_link_create(prog_fd, (int)ifindex, BPF_TCX_INGRESS, NULL);

	return fd < 0 ? tcx_translate(fd) : fd;
}

int lb_tcx_link(int fd, struct lb_tcx_link *ret)
{
	struct bpf_link_info info = {};
	__u32 len = sizeof(info);
	int r = bpf_obj_get_info_by_fd(fd, &info, &len);

	if (r)
		return r;
	if (info.type != BPF_LINK_TYPE_TCX)
		return -EINVAL;
	/* struct bpf_link_info has tcx.ifindex where it has xdp.ifindex. */
	*ret = (struct lb_tcx_link){.ifindex = info.xdp.ifindex, .program = info.prog_id};
	return 0;
}

uint32_t lb_tcx_program_id(int fd)
{
	struct bpf_prog_info info = {};
	__u32 len = sizeof(info);

	return bpf_obj_get_info_by_fd(fd, &info, &len) ? 0 : info.id;
}

bool lb_tcx_may_be_named(uint32_t id, const char *name)
{
	LB_AUTO_CLOSE int fd = bpf_prog_get_fd_by_id(id);
	struct bpf_prog_info info = {};
	__u32 len = sizeof(info);

	return fd < 0 || bpf_obj_get_info_by_fd(fd, &info, &len) || !strcmp(info.name, name);
}
