/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Asks the sockets of this host whether one of them has a client's address. */
#ifndef LB_BPF_STEER_SOCKET_H
#define LB_BPF_STEER_SOCKET_H

#include <linux/bpf.h>
#include <stdbool.h>

#include <bpf/bpf_helpers.h>

#include <bpf/bpf_core_read.h>

#include <lb/steer.h>

#include "lib/kernel.h"

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

/* Linux 6.6 has moved the bit fields into one word. */
struct inet_sock {
	unsigned long inet_flags;
};

struct inet_sock___before_6_6 {
	__u8 transparent : 1;
};

struct inet_timewait_sock {
	unsigned int tw_transparent : 1;
};

#pragma clang attribute pop

#define INET_FLAGS_TRANSPARENT 15 /* include/net/inet_sock.h */

enum steer_socket {
	STEER_NO_SOCKET,
	STEER_PLAIN_SOCKET, /* the stack finds it without help */
	STEER_TRANSPARENT_SOCKET,
};

static __always_inline bool steer_inet_is_transparent(const struct inet_sock *inet)
{
	if (bpf_core_field_exists(inet->inet_flags))
		return BPF_CORE_READ(inet, inet_flags) >> INET_FLAGS_TRANSPARENT & 1;
	return BPF_CORE_READ_BITFIELD_PROBED((struct inet_sock___before_6_6 *)inet, transparent);
}

/* Whether <sk> has IP_TRANSPARENT. A socket in TIME_WAIT keeps it, as does an orphan. */
static __always_inline bool steer_is_transparent(struct bpf_sock *sk)
{
	const struct inet_timewait_sock *tw = (void *)bpf_skc_to_tcp_timewait_sock(sk);
	const struct inet_sock *inet;

	if (tw)
		return BPF_CORE_READ_BITFIELD_PROBED(tw, tw_transparent);
	inet = (void *)bpf_skc_to_tcp_sock(sk);
	return inet && steer_inet_is_transparent(inet);
}

/* Looks for the socket of the connection <key>. A listener does not count. */
static __always_inline enum steer_socket steer_find_socket(struct __sk_buff *skb, bool ipv6,
							   struct lb_steer_key *key)
{
	enum steer_socket found = STEER_NO_SOCKET;
	struct bpf_sock_tuple t = {};
	struct bpf_sock *sk;

	if (ipv6) {
		/* The members of the key have the order of those of struct bpf_sock_tuple. */
		sk = bpf_skc_lookup_tcp(skb, (struct bpf_sock_tuple *)key, sizeof(t.ipv6),
					BPF_F_CURRENT_NETNS, 0);
	} else {
		t.ipv4.saddr = key->backend[3];
		t.ipv4.daddr = key->client[3];
		t.ipv4.sport = key->backend_port;
		t.ipv4.dport = key->port;
		sk = bpf_skc_lookup_tcp(skb, &t, sizeof(t.ipv4), BPF_F_CURRENT_NETNS, 0);
	}
	if (!sk)
		return STEER_NO_SOCKET;
	if (sk->state != LB_TCP_LISTEN)
		found = steer_is_transparent(sk) ? STEER_TRANSPARENT_SOCKET : STEER_PLAIN_SOCKET;
	bpf_sk_release(sk);
	return found;
}

/* Whether another program has bound the port of the UDP flow <key>, as it may after kill -9. */
static __always_inline bool steer_udp_is_foreign(struct __sk_buff *skb, bool ipv6,
						 struct lb_steer_key *key)
{
	struct bpf_sock_tuple t = {
		.ipv4 = {key->backend[3], key->client[3], key->backend_port, key->port}};
	struct bpf_sock *sk, *copy;
	const void *address = NULL;
	bool foreign;

	if (ipv6)
		sk = bpf_sk_lookup_udp(skb, (struct bpf_sock_tuple *)key, sizeof(t.ipv6),
				       BPF_F_CURRENT_NETNS, 0);
	else
		sk = bpf_sk_lookup_udp(skb, &t, sizeof(t.ipv4), BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return false;
	/* No helper casts a UDP socket of IPv4, so it is read by its bare address. */
	copy = sk;
	bpf_probe_read_kernel(&address, sizeof(address), &copy);
	foreign = !steer_inet_is_transparent(address);
	bpf_sk_release(sk);
	return foreign;
}

#endif
