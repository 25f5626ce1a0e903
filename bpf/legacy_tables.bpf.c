// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * legacy_tables: tells which tables of legacy iptables the caller's network namespace has. Only
 * root may read their list in /proc, and a question about a table creates it. Every table has a
 * hook in OUTPUT, so the program looks there. It knows the tables by their priorities, because
 * their types may be in a module.
 */
#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>

#include <lb/legacy_tables.h>

#include "lib/kernel.h"

#define HOOK_OUTPUT 3    /* NF_INET_LOCAL_OUT */
#define HOOKS_MAX   1024 /* MAX_HOOK_COUNT */

/* enum nf_ip_hook_priorities. IPv6 has the same. */
enum {
	PRIORITY_RAW_BEFORE_DEFRAG = -450,
	PRIORITY_RAW = -300,
	PRIORITY_MANGLE = -150,
	PRIORITY_NAT = -100,
	PRIORITY_FILTER = 0,
	PRIORITY_SECURITY = 50,
};

struct legacy_walk {
	const struct nf_hook_ops *const *ops;
	__u32 tables;
};

static void legacy_visit(const struct nf_hook_entries *hooks, void *visit, struct legacy_walk *w)
{
	const __u32 count = hooks ? BPF_CORE_READ(hooks, num_hook_entries) : 0;

	/* As nf_hook_entries_get_hook_ops() does. */
	w->ops = (const void *)((const char *)hooks->hooks +
				(__u64)count * bpf_core_type_size(struct nf_hook_entry));
	bpf_loop(count < HOOKS_MAX ? count : HOOKS_MAX, visit, w, 0);
}

/* The hook <i>, if it may be that of a table. Conntrack's and IPVS's have no private data. */
static const struct nf_hook_ops *legacy_hook(const struct legacy_walk *w, __u32 i)
{
	const struct nf_hook_ops *ops = NULL;
	__u32 type;

	if (bpf_probe_read_kernel(&ops, sizeof(void *), &w->ops[i]) || !BPF_CORE_READ(ops, priv))
		return NULL;
	type = BPF_CORE_READ_BITFIELD_PROBED(ops, hook_ops_type);
	return type == LB_NF_HOOK_OP_NF_TABLES || type == LB_NF_HOOK_OP_BPF ? NULL : ops;
}

static long legacy_on_nat_hook(__u32 i, struct legacy_walk *w)
{
	if (legacy_hook(w, i))
		w->tables |= 1 << LB_LEGACY_NAT;
	return 0;
}

/* NAT has one hook for all. The first member of its private data lists the tables and chains. */
static __u32 legacy_find_nat(const struct nf_hook_ops *ops)
{
	const struct nf_hook_entries *hooks = NULL;
	struct legacy_walk w = {};

	bpf_probe_read_kernel(&hooks, sizeof(void *), BPF_CORE_READ(ops, priv));
	legacy_visit(hooks, legacy_on_nat_hook, &w);
	return w.tables;
}

static long legacy_on_hook(__u32 i, struct legacy_walk *w)
{
	const struct nf_hook_ops *ops = legacy_hook(w, i);

	if (!ops)
		return 0;
	switch (BPF_CORE_READ(ops, priority)) {
	case PRIORITY_RAW_BEFORE_DEFRAG:
	case PRIORITY_RAW:
		w->tables |= 1 << LB_LEGACY_RAW;
		break;
	case PRIORITY_MANGLE:
		w->tables |= 1 << LB_LEGACY_MANGLE;
		break;
	case PRIORITY_NAT:
		w->tables |= legacy_find_nat(ops);
		break;
	case PRIORITY_FILTER:
		w->tables |= 1 << LB_LEGACY_FILTER;
		break;
	case PRIORITY_SECURITY:
		w->tables |= 1 << LB_LEGACY_SECURITY;
		break;
	}
	return 0;
}

/* Runs by BPF_PROG_TEST_RUN, which holds the RCU lock for this type of program. */
SEC("raw_tp")
int legacy_tables(void *ctx)
{
	const struct task_struct *task = (const void *)bpf_get_current_task();
	const struct net *net = BPF_CORE_READ(task, nsproxy, net_ns);
	struct legacy_walk v4 = {}, v6 = {};

	legacy_visit(BPF_CORE_READ(net, nf.hooks_ipv4[HOOK_OUTPUT]), legacy_on_hook, &v4);
	legacy_visit(BPF_CORE_READ(net, nf.hooks_ipv6[HOOK_OUTPUT]), legacy_on_hook, &v6);
	return (int)(v4.tables | v6.tables << LB_LEGACY_TABLES);
}

char _license[] SEC("license") = "Dual MIT/GPL";
