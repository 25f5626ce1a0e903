/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* What this host's sysctls demand of a handshake: see struct lb_nat_sysctls. */
#ifndef LB_BPF_NAT_SYSCTLS_H
#define LB_BPF_NAT_SYSCTLS_H

#include <lb/nat_way.h>

#include "graft.bpf.h"

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct lb_nat_sysctls);
} lb_nat_sysctls SEC(".maps");

static __always_inline struct lb_nat_sysctls nat_sysctls_of(void)
{
	__u32 zero = 0;
	const struct lb_nat_sysctls *h = bpf_map_lookup_elem(&lb_nat_sysctls, &zero);

	return h ? *h : (struct lb_nat_sysctls){};
}

/* Whether this host would ask the backend for ECN, while the client's SYN in <p> does not. */
static __always_inline bool nat_lacks_ecn(const struct packet *p)
{
	return nat_sysctls_of().ecn == LB_NAT_ECN_WANTED && !(p->f.th.ece && p->f.th.cwr);
}

#endif
