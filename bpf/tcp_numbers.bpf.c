// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * tcp_numbers: tells the daemon sequence numbers that no system call tells without harm. It needs
 * them to reset the peers of a lost session (userspace/cluster/copies/prompts.h).
 */
#include <linux/bpf.h>
#include <linux/tcp.h>
#include <linux/types.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#include <lb/tcp_numbers.h>

/* The last acknowledgement that tcp_numbers_ack has seen. */
struct {
	__uint(type, BPF_MAP_TYPE_QUEUE);
	__uint(max_entries, 1);
	__type(value, __u32);
} lb_tcp_heard SEC(".maps");

/*
 * Reads the numbers of a socket, by BPF_PROG_TEST_RUN. The only other way is TCP_REPAIR, in which
 * the kernel's own writes for sockmap would fail. Returns 1 with the answer in the packet, or 0 if
 * no connection has these addresses.
 */
SEC("tc")
int tcp_numbers(struct __sk_buff *skb)
{
	struct lb_tcp_numbers_packet p;
	struct bpf_sock_tuple *tuple = (struct bpf_sock_tuple *)p.tuple;
	const struct bpf_tcp_sock *tp;
	struct bpf_sock *sk;
	int found = 0;

	if (bpf_skb_load_bytes(skb, 0, &p, sizeof(p)))
		return 0;
	if (p.ipv6)
		sk = bpf_sk_lookup_tcp(skb, tuple, sizeof(tuple->ipv6), BPF_F_CURRENT_NETNS, 0);
	else
		sk = bpf_sk_lookup_tcp(skb, tuple, sizeof(tuple->ipv4), BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return 0;
	tp = bpf_tcp_sock(sk);
	if (tp && sk->state != BPF_TCP_LISTEN) {
		p.answer = (struct lb_tcp_numbers){tp->snd_una, tp->snd_nxt, tp->rcv_nxt};
		found = 1;
	}
	bpf_sk_release(sk);
	return found && !bpf_skb_store_bytes(skb, 0, &p, sizeof(p), 0);
}

/* The filter of a socket that sends a prompt. TCP would discard the answer, whose ACK is ahead. */
SEC("socket")
int tcp_numbers_ack(struct __sk_buff *skb)
{
	struct tcphdr tcp;
	__u32 ack;

	if (bpf_skb_load_bytes(skb, 0, &tcp, sizeof(tcp)) || !tcp.ack || tcp.rst)
		return 0;
	ack = bpf_ntohl(tcp.ack_seq);
	bpf_map_push_elem(&lb_tcp_heard, &ack, BPF_EXIST);
	return 0;
}

char _license[] SEC("license") = "Dual MIT/GPL";
