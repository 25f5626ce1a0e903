// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * same_host: for every new connection of a process in the control group, decides whether its socket
 * is watched, so that same_host_msg sees its messages.
 *
 * A socket is watched when all of this holds:
 *  - the connection belongs to the daemon's network namespace,
 *  - one end of the connection is an endpoint of a rule with same_host_bypass,
 *  - the route to the other end leads back to this host. The kernel sends packets to its own
 *    addresses through the loopback device, whatever interface has the address.
 *
 * The program must never
 *  - watch a socket that may talk to another machine: every message would cost time and none would
 *    be redirected,
 *  - replace a watched socket (BPF_NOEXIST): when two sockets have the same tuple, one of them is
 *    dead or in another namespace.
 *
 * The kernel removes a socket from lb_same_socks when it is closed. This program removes its
 * address from lb_same_peers when the connection reaches TCP_CLOSE.
 */
#include "same_host/maps.h"

/* The cookie of the daemon's network namespace. The daemon sets it before load. */
volatile const __u64 netns_cookie;

/* The listeners and backends whose connections take part. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 2);
	__type(key, struct lb_same_host_endpoint);
	__type(value, __u32); /* LB_SAME_HOST_WATCH or LB_SAME_HOST_SPARE */
} lb_same_scope SEC(".maps");

static __always_inline bool same_host_is_in_scope(const __be32 addr[4], __u32 port)
{
	struct lb_same_host_endpoint e = {{addr[0], addr[1], addr[2], addr[3]}, port};
	const __u32 *exact = bpf_map_lookup_elem(&lb_same_scope, &e);

	if (exact)
		return *exact != LB_SAME_HOST_SPARE;
	/* Tries the wildcard address: ::ffff:0.0.0.0 for IPv4, :: for IPv6. */
	if (!lb_ip_is_mapped(e.addr))
		e.addr[0] = e.addr[1] = e.addr[2] = 0;
	e.addr[3] = 0;
	return bpf_map_lookup_elem(&lb_same_scope, &e);
}

static __always_inline bool same_host_leads_to_this_host(const struct tcp_sock *tp)
{
	const struct dst_entry *dst = ((const struct sock *)tp)->sk_dst_cache;
	const struct net_device *dev = dst ? dst->dev : NULL;

	return dev && dev->flags & LB_IFF_LOOPBACK;
}

static __always_inline void same_host_watch(struct bpf_sock_ops *ops, struct lb_same_host_tuple *t)
{
	struct bpf_sock *sk = ops->sk;
	const struct tcp_sock *tp = sk ? bpf_skc_to_tcp_sock(sk) : NULL;

	if (!tp || !same_host_leads_to_this_host(tp))
		return;
	/* lb_same_peers must not keep the address of an old socket beside the new socket in
	 * lb_same_socks. */
	bpf_map_delete_elem(&lb_same_peers, t);
	if (bpf_sock_hash_update(ops, &lb_same_socks, t, BPF_NOEXIST)) {
		same_host_count(LB_SAME_HOST_REFUSED, 1);
		return;
	}
	bpf_sock_ops_cb_flags_set(ops, ops->bpf_sock_ops_cb_flags | BPF_SOCK_OPS_STATE_CB_FLAG);
	bpf_map_update_elem(&lb_same_peers, t, &tp, BPF_ANY);
	same_host_count(LB_SAME_HOST_SOCKETS, 1);
}

SEC("sockops")
int same_host(struct bpf_sock_ops *ops)
{
	struct lb_same_host_tuple t = {};

	if (ops->op != BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB &&
	    ops->op != BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB && ops->op != BPF_SOCK_OPS_STATE_CB)
		return 1;
	if (bpf_get_netns_cookie(ops) != netns_cookie || !tuple_read(ops, &t))
		return 1;
	if (!same_host_is_in_scope(t.local_addr, t.local_port) &&
	    !same_host_is_in_scope(t.remote_addr, t.remote_port))
		return 1;
	if (ops->op != BPF_SOCK_OPS_STATE_CB)
		same_host_watch(ops, &t);
	else if (ops->args[1] == LB_TCP_CLOSE)
		bpf_map_delete_elem(&lb_same_peers, &t);
	return 1;
}

char _license[] SEC("license") = "Dual MIT/GPL";
