/* SPDX-License-Identifier: MIT */
/* See via.h. */
#include "kernel/via.h"

#include <errno.h>

#include <bpf/bpf.h>

#include <lb/via.h>

#include "base/cleanup.h"
#include "kernel/lookup_link.h"
#include "kernel/object.h"
#include "sk_via.skel.h"

struct lb_via_program {
	struct lb_object object;
	int link;
};

int lb_via_program_open(struct lb_via_program **ret, char *detail, size_t size)
{
	LB_AUTO(lb_via_program_close) struct lb_via_program *p = calloc(1, sizeof(*p));
	int err;

	if (!p)
		return lb_object_no_memory("sk_via", detail, size);
	detail[0] = '\0';
	p->link = -1;
	(void)LB_OBJECT_OPEN(&p->object, sk_via);
	err = lb_object_load(&p->object, NULL, detail, size);
	err = err ?: lb_lookup_link_open(&p->link, lb_object_fd(&p->object, "sk_via"));
	if (!err)
		*ret = LB_TAKE_PTR(p);
	return lb_object_explain("sk_via", err, detail, size);
}

void lb_via_program_close(struct lb_via_program **p)
{
	if (!*p)
		return;
	lb_lookup_link_close(&(*p)->link);
	lb_object_close(&(*p)->object);
	free(LB_TAKE_PTR(*p));
}

int lb_via_program_steer(const struct lb_via_program *p, int protocol, const struct lb_addr *addr,
			 int fd)
{
	struct lb_via_key key = {.port = htons(lb_addr_port(addr)), .protocol = (uint16_t)protocol};
	int map = lb_object_fd(&p->object, "lb_via_socks"), err;

	lb_addr_to_bytes(addr, (uint8_t *)key.addr);
	if (fd >= 0)
		return bpf_map_update_elem(map, &key, &(uint64_t){(uint64_t)fd}, BPF_ANY);
	err = bpf_map_delete_elem(map, &key);
	return err == -ENOENT ? 0 : err;
}
