/* SPDX-License-Identifier: MIT */
/* See udp.h. */
#include "kernel/xdp/udp.h"

#include <errno.h>

#include <bpf/bpf.h>

#include "kernel/libbpf_log.h"
#include "kernel/object.h"
#include "kernel/udp/program.h"
#include "kernel/xdp/program.h"
#include "xdp_udp.skel.h"

static int udp_share_maps(struct bpf_object *object, const struct lb_xdp_program *xdp,
			  const struct lb_udp_program *udp)
{
	struct bpf_map *map;
	int err = 0;

	bpf_object__for_each_map(map, object)
	{
		int fd;

		if (err || bpf_map__is_internal(map))
			continue;
		fd = lb_xdp_program_map_fd(xdp, bpf_map__name(map));
		if (fd < 0)
			fd = lb_udp_program_named_map_fd(udp, bpf_map__name(map));
		err = fd < 0 ? -ENOENT : bpf_map__reuse_fd(map, fd);
	}
	return err;
}

int lb_xdp_udp_load(struct lb_xdp_program *xdp, const struct lb_udp_program *udp, char *detail,
		    size_t size)
{
	int table = lb_xdp_program_map_fd(xdp, "lb_xdp_udp"), err;
	uint32_t zero = 0, id;
	struct xdp_udp *skel;

	detail[0] = '\0';
	if (!bpf_map_lookup_elem(table, &zero, &id))
		return 0;
	lb_libbpf_log_start();
	skel = xdp_udp__open();
	err = skel ? udp_share_maps(skel->obj, xdp, udp) : -ENOMEM;
	if (!err)
		err = lb_xdp_program_set_udp_flows(xdp,
						   lb_udp_program_map_fd(udp, LB_UDP_MAP_FLOWS));
	if (!err)
		err = lb_object_load(skel->skeleton, detail, size);
	if (!err) {
		const int program = bpf_program__fd(skel->progs.xdp_udp);

		err = bpf_map_update_elem(table, &zero, &program, BPF_ANY);
	}
	if (err)
		lb_object_explain("xdp_udp", err, detail, size);
	xdp_udp__destroy(skel); /* the table keeps the program */
	return err;
}
