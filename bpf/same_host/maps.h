/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The tables and helpers that both programs of same_host_bypass share. Each object file declares
 * the tables. The daemon creates them for same_host and lets same_host_msg use the same ones.
 */
#ifndef LB_BPF_SAME_HOST_MAPS_H
#define LB_BPF_SAME_HOST_MAPS_H

#include <bpf/bpf_endian.h>

#include <lb/same_host.h>

#include "lib/hook.h"
#include "lib/kernel.h"

/* The watched sockets. Sizes are placeholders: the daemon sets them before load. */
struct {
	__uint(type, BPF_MAP_TYPE_SOCKHASH);
	__uint(max_entries, 2);
	__type(key, struct lb_same_host_tuple);
	__type(value, __u64);
} lb_same_socks SEC(".maps");

/*
 * The kernel address of each watched socket. An sk_msg program cannot look up a socket, because it
 * cannot release one (bpf_sk_release). The program only reads from the address, with a helper that
 * survives invalid memory. What it reads counts only if the redirect then finds a socket with the
 * same tuple in lb_same_socks. An entry is removed when its connection ends.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 2);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_same_host_tuple);
	__type(value, __u64); /* struct tcp_sock * */
} lb_same_peers SEC(".maps");

/* Sockets and messages, by what became of them. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_SAME_HOST_MAX_);
	__type(key, __u32); /* enum lb_same_host_counter */
	__type(value, __u64);
} lb_same_count SEC(".maps");

#define LB_AF_INET  2
#define LB_AF_INET6 10

static __always_inline void same_host_count(__u32 which, __u64 n)
{
	__u64 *counter = bpf_map_lookup_elem(&lb_same_count, &which);

	if (counter)
		*counter += n;
}

/*
 * Reads the tuple of <ctx>, a struct bpf_sock_ops or a struct sk_msg_md: both have the same names
 * for these fields. False when the socket is neither IPv4 nor IPv6. The verifier needs a known
 * offset for every read. The barrier keeps the compiler from merging the branches into one read
 * with a variable offset.
 */
#define tuple_read(ctx, ret)                                               \
	({                                                                 \
		struct lb_same_host_tuple *tuple_ = (ret);                 \
		bool known_ = true;                                        \
                                                                           \
		tuple_->local_port = (ctx)->local_port;                    \
		tuple_->remote_port = bpf_ntohl((ctx)->remote_port);       \
		if ((ctx)->family == LB_AF_INET) {                         \
			lb_ip_map(tuple_->local_addr, (ctx)->local_ip4);   \
			lb_ip_map(tuple_->remote_addr, (ctx)->remote_ip4); \
			barrier();                                         \
		} else if ((ctx)->family == LB_AF_INET6) {                 \
			tuple_->local_addr[0] = (ctx)->local_ip6[0];       \
			tuple_->local_addr[1] = (ctx)->local_ip6[1];       \
			tuple_->local_addr[2] = (ctx)->local_ip6[2];       \
			tuple_->local_addr[3] = (ctx)->local_ip6[3];       \
			tuple_->remote_addr[0] = (ctx)->remote_ip6[0];     \
			tuple_->remote_addr[1] = (ctx)->remote_ip6[1];     \
			tuple_->remote_addr[2] = (ctx)->remote_ip6[2];     \
			tuple_->remote_addr[3] = (ctx)->remote_ip6[3];     \
		} else {                                                   \
			known_ = false;                                    \
		}                                                          \
		known_;                                                    \
	})

#endif
