/* SPDX-License-Identifier: MIT */
/* See udp.h. */
#include "kernel/xdp/udp.h"

#include <errno.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "kernel/object.h"
#include "kernel/udp/program.h"
#include "kernel/xdp/program.h"
#include "xdp_udp.skel.h"

/* Nothing would fill a map that the program had to itself. */
static bool udp_shares_all_maps(const struct bpf_object *bpf, const struct lb_object *o)
{
	for (const struct bpf_map *map = NULL; (map = bpf_object__next_map(bpf, map));)
		if (!bpf_map__is_internal(map) &&
		    lb_object_fd(o->shares[0], bpf_map__name(map)) < 0 &&
		    lb_object_fd(o->shares[1], bpf_map__name(map)) < 0)
			return false;
	return true;
}

int lb_xdp_udp_load(struct lb_xdp_program *xdp, const struct lb_udp_program *udp, char *detail,
		    size_t size)
{
	int table = lb_xdp_program_map_fd(xdp, "lb_xdp_udp"), err;
	LB_AUTO(lb_object_close) struct lb_object object = {}; /* the table keeps the program */
	uint32_t zero = 0, id;
	struct xdp_udp *skel;

	detail[0] = '\0';
	if (!bpf_map_lookup_elem(table, &zero, &id))
		return 0;
	skel = LB_OBJECT_OPEN(&object, xdp_udp);
	lb_object_share(&object, lb_xdp_program_object(xdp));
	lb_object_share(&object, lb_udp_program_object(udp));
	if (skel && !udp_shares_all_maps(skel->obj, &object))
		return lb_object_explain("xdp_udp", -ENOENT, detail, size);
	err = lb_xdp_program_set_udp_flows(xdp, lb_udp_program_map_fd(udp, LB_UDP_MAP_FLOWS));
	if (!err)
		err = lb_object_load(&object, NULL, detail, size);
	if (!err) {
		const int program = bpf_program__fd(skel->progs.xdp_udp);

		err = bpf_map_update_elem(table, &zero, &program, BPF_ANY);
	}
	return lb_object_explain("xdp_udp", err, detail, size);
}
