/* SPDX-License-Identifier: MIT */
/*
 * See conns.h. The kernel allocates the marks and the buckets of the hash at once, 32 bytes for
 * each flow. So both tables are made only when they are needed.
 */
#include "kernel/nat/conns.h"

#include <errno.h>
#include <string.h>

#include <linux/if_ether.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"
#include "kernel/map_types.h"
#include "kernel/nat/handle.h"

/* Clients that one system call reads. It reads whole buckets, which have a few clients each. */
#define BATCH 512u

int lb_nat_conns_open_tables(struct lb_nat *nat)
{
	const struct bpf_object *object = nat->skel->obj;
	LB_AUTO_CLOSE int conns = -1, marks = -1;
	int r;

	if (nat->conns_fd >= 0)
		return 0;
	conns = lb_map_make_hash(object, "lb_conns_table", "lb_nat_conns_key", "lb_nat_conns",
				 nat->entries);
	if (conns < 0)
		return conns;
	marks = lb_map_make_array(object, "lb_marks_table", "lb_nat_conns_mark", nat->entries,
				  BPF_F_INNER_MAP);
	if (marks < 0)
		return marks;
	/* The programs count nothing before they have the marks. */
	r = lb_directory_put(bpf_map__fd(nat->skel->maps.lb_nat_conns), 0, conns);
	if (!r)
		r = lb_directory_put(bpf_map__fd(nat->skel->maps.lb_nat_marks), 0, marks);
	if (!r)
		__atomic_store_n(&nat->conns_fd, LB_TAKE_FD(conns), __ATOMIC_RELEASE);
	return r;
}

/* A change of an array of maps waits for the programs that run (maybe_wait_bpf_programs()). */
void lb_nat_conns_drop_tables(struct lb_nat *nat)
{
	LB_AUTO_CLOSE int conns = __atomic_exchange_n(&nat->conns_fd, -1, __ATOMIC_ACQ_REL);
	const uint32_t zero = 0;

	if (conns < 0)
		return;
	(void)bpf_map_delete_elem(bpf_map__fd(nat->skel->maps.lb_nat_marks), &zero);
	(void)bpf_map_delete_elem(bpf_map__fd(nat->skel->maps.lb_nat_conns), &zero);
}

struct lb_nat_conns_rule *lb_nat_conns_rule(struct lb_nat *nat, uint32_t rule)
{
	return &nat->conns_rules[rule];
}

int lb_nat_conns_ask(struct lb_nat *nat, const struct lb_nat_conns_ask *ask)
{
	char frame[ETH_HLEN + sizeof(*ask)] = {};
	LIBBPF_OPTS(bpf_test_run_opts, opts, .data_in = frame, .data_size_in = sizeof(frame));

	memcpy(frame + ETH_HLEN, ask, sizeof(*ask));
	if (__atomic_load_n(&nat->conns_fd, __ATOMIC_ACQUIRE) < 0 ||
	    bpf_prog_test_run_opts(bpf_program__fd(nat->skel->progs.tc_nat_conns), &opts))
		return LB_NAT_CONNS_NO_ROOM;
	return (int)opts.retval;
}

/* A walk from key to key would begin anew whenever its last client has gone. */
void lb_nat_conns_each(struct lb_nat *nat, uint32_t rule, lb_nat_conns_fn *fn, void *arg)
{
	int fd = __atomic_load_n(&nat->conns_fd, __ATOMIC_ACQUIRE), r = 0;
	struct lb_nat_conns_key keys[BATCH];
	struct lb_nat_conns values[BATCH];
	uint32_t bucket, *from = NULL;

	for (; fd >= 0 && !r; from = &bucket) {
		uint32_t count = BATCH;

		r = bpf_map_lookup_batch(fd, from, &bucket, keys, values, &count, NULL);
		for (uint32_t i = 0; (!r || r == -ENOENT) && i < count; i++)
			if (keys[i].rule == rule)
				fn(arg, &keys[i], lb_nat_conns_open(values[i].word));
	}
}
