/* SPDX-License-Identifier: MIT */
/* See tcp_numbers.h. */
#include "kernel/tcp_numbers.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>

#include <bpf/bpf.h>

#include "tcp_numbers.skel.h"

int lb_tcp_numbers_open(struct lb_object *o, char *detail, size_t size)
{
	detail[0] = '\0';
	(void)LB_OBJECT_OPEN(o, tcp_numbers);
	return lb_object_load(o, NULL, detail, size);
}

int lb_tcp_numbers_read(const struct lb_object *o, const struct lb_tuple *tuple,
			struct lb_tcp_numbers *ret)
{
	struct lb_tcp_numbers_packet p = {.ipv6 = tuple->ipv6};
	LIBBPF_OPTS(bpf_test_run_opts, run, .data_in = &p, .data_size_in = sizeof(p),
		    .data_out = &p, .data_size_out = sizeof(p));
	const size_t words = tuple->ipv6 ? 4 : 1;
	int err;

	memcpy(&p.tuple[0], tuple->saddr, words * sizeof(*p.tuple));
	memcpy(&p.tuple[words], tuple->daddr, words * sizeof(*p.tuple));
	memcpy(&p.tuple[2 * words], (const __be16[]){tuple->sport, tuple->dport}, sizeof(*p.tuple));
	err = bpf_prog_test_run_opts(lb_object_fd(o, "tcp_numbers"), &run);
	if (err || !run.retval)
		return err ?: -ENOENT;
	*ret = p.answer;
	return 0;
}

int lb_tcp_numbers_overhear(const struct lb_object *o, int fd)
{
	const int program = lb_object_fd(o, "tcp_numbers_ack");

	return setsockopt(fd, SOL_SOCKET, SO_ATTACH_BPF, &program, sizeof(program)) ? -errno : 0;
}

bool lb_tcp_numbers_overheard(const struct lb_object *o, uint32_t *ack)
{
	return !bpf_map_lookup_and_delete_elem(lb_object_fd(o, "lb_tcp_heard"), NULL, ack);
}
