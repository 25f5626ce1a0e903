/* SPDX-License-Identifier: MIT */
/* See ranges.h. A program that overlooks sockets must never be attached. */
#include "kernel/ranges.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "kernel/lookup_link.h"
#include "kernel/object.h"
#include "sk_ranges.skel.h"

struct lb_ranges {
	struct lb_object object;
	int link;
};

static int ranges_put(const struct lb_ranges *r, const char *map, const void *key,
		      const void *value)
{
	return bpf_map_update_elem(lb_object_fd(&r->object, map), key, value, BPF_ANY);
}

/* Returns 0 if the program leaves the first port of <range> to the socket there, else -errno. */
static int ranges_test(const struct lb_ranges *r, const struct lb_range *range)
{
	struct bpf_sk_lookup packet;
	LIBBPF_OPTS(bpf_test_run_opts, run, .ctx_in = &packet, .ctx_size_in = sizeof(packet),
		    .ctx_out = &packet, .ctx_size_out = sizeof(packet));
	int err;

	memset(&packet, 0, sizeof(packet));
	packet.family = range->ipv6 ? AF_INET6 : AF_INET;
	packet.protocol = range->protocol;
	packet.local_port = range->port_min;
	packet.local_ip4 = range->addr[3];
	memcpy(packet.local_ip6, range->addr, sizeof(packet.local_ip6));
	err = bpf_prog_test_run_opts(lb_object_fd(&r->object, "sk_ranges"), &run);
	return err ?: packet.cookie ? -EPROTO : 0;
}

static int ranges_fill(const struct lb_ranges *r, const struct lb_ranges_plan *plan)
{
	int err = 0;

	for (uint32_t i = 0; i < plan->count && !err; i++) {
		const uint64_t fd = (uint64_t)plan->listeners[i];

		err = ranges_put(r, "lb_ranges", &i, &plan->ranges[i]);
		err = err ?: ranges_put(r, "lb_range_socks", &i, &fd);
		err = err ?: ranges_test(r, &plan->ranges[i]);
	}
	return err;
}

int lb_ranges_set_gap(const struct lb_ranges *r, const struct lb_range_gap *gap, bool on)
{
	return on ? ranges_put(r, "lb_range_gaps", gap, &(uint8_t){1})
		  : bpf_map_delete_elem(lb_object_fd(&r->object, "lb_range_gaps"), gap);
}

int lb_ranges_attach(struct lb_ranges *r)
{
	return lb_lookup_link_open(&r->link, lb_object_fd(&r->object, "sk_ranges"));
}

int lb_ranges_open(struct lb_ranges **ret, const struct lb_ranges_plan *plan, char *detail,
		   size_t size)
{
	LB_AUTO(lb_ranges_close) struct lb_ranges *r = calloc(1, sizeof(*r));
	int err;

	if (!r)
		return lb_object_no_memory("sk_ranges", detail, size);
	detail[0] = '\0';
	r->link = -1;
	(void)LB_OBJECT_OPEN(&r->object, sk_ranges);
	err = lb_object_load(&r->object, NULL, detail, size);
	err = err ?: ranges_fill(r, plan);
	if (err == -EPROTO)
		(void)snprintf(detail, size, "on this kernel it would overlook other listeners");
	if (!err)
		*ret = LB_TAKE_PTR(r);
	return lb_object_explain("sk_ranges", err, detail, size);
}

void lb_ranges_close(struct lb_ranges **r)
{
	if (!*r)
		return;
	lb_lookup_link_close(&(*r)->link);
	lb_object_close(&(*r)->object);
	free(LB_TAKE_PTR(*r));
}
