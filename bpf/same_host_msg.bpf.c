// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * same_host_msg: for every message that is written into a watched socket, decides whether it goes
 * straight into the receive queue of the socket at the other end, or through TCP.
 *
 * Order. The receiver has two queues: one for redirected messages, one for data that came through
 * TCP. It empties the first one before it reads from the second one. So data may go through TCP at
 * any time after redirected messages. But while data that went through TCP is unread, nothing may
 * be redirected, because it would overtake that data. Both ends of the connection are on this host,
 * so the program can tell exactly whether all data was read:
 *
 *	write_seq of the sender == copied_seq of the receiver
 *
 * The two also differ while data is still in the send queue or on its way. Redirected bytes have no
 * sequence numbers and change neither of the two. copied_seq only grows, so a value that was read a
 * moment too early only sends a message through TCP. If another socket ever stood in for the peer,
 * it would fail the same comparison.
 *
 * Memory. The kernel does not limit redirects (net/ipv4/tcp_bpf.c, bpf_tcp_ingress), so the program
 * does: to half the receive buffer in bytes, and to LB_SAME_HOST_RUN_MAX messages. Above that,
 * messages go through TCP, whose window then stops the sender. The other half of the buffer stays
 * free for data that the receiver's window already allows. If redirected bytes filled the whole
 * buffer, TCP would drop segments and wait for timers.
 *
 * The program must never drop, cork, cut or change a message.
 */
#include "same_host/maps.h"

#include <bpf/bpf_core_read.h>

/*
 * How many messages were redirected since the receiver had nothing to read. The kernel keeps this
 * with the sender's socket and frees both together. The program uses it under that socket's lock.
 */
struct run {
	__u32 messages;
};

/* The struct run of each socket. */
struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct run);
} lb_same_run SEC(".maps");

/* The state of one socket of the connection, read in one go. */
struct end {
	__u32 write_seq;
	__u32 copied_seq;
	__u32 unread; /* bytes charged to the socket's receive queues */
	__u32 rcvbuf;
	__u8 state;
	__u8 shutdown;
	bool layered;
};

/* Reads the socket at address <tp>, which may no longer be valid. */
static __always_inline void same_host_read_end(const struct tcp_sock *tp, struct end *e)
{
	const struct inet_connection_sock *icsk = (const void *)tp;
	const struct sock *sk = (const void *)tp;

	e->write_seq = BPF_CORE_READ(tp, write_seq);
	e->copied_seq = BPF_CORE_READ(tp, copied_seq);
	e->unread = (__u32)BPF_CORE_READ(sk, sk_backlog.rmem_alloc.counter);
	e->rcvbuf = (__u32)BPF_CORE_READ(sk, sk_rcvbuf);
	e->state = BPF_CORE_READ(sk, __sk_common.skc_state);
	e->shutdown = BPF_CORE_READ(sk, sk_shutdown);
	e->layered = BPF_CORE_READ(icsk, icsk_ulp_ops);
}

/*
 * Whether TCP as a whole is short of memory. Then a redirect could fail for good, while a send
 * through TCP waits.
 */
static __always_inline bool same_host_is_short_of_memory(const struct sock *sk)
{
	const unsigned long *pressure = BPF_CORE_READ(sk, __sk_common.skc_prot, memory_pressure);
	unsigned long value = 0;

	bpf_probe_read_kernel(&value, sizeof(value), pressure);
	return value;
}

static __always_inline bool same_host_may_send(const struct end *e)
{
	return (e->state == LB_TCP_ESTABLISHED || e->state == LB_TCP_CLOSE_WAIT) &&
	       !(e->shutdown & LB_SEND_SHUTDOWN);
}

static __always_inline bool same_host_may_receive(const struct end *e)
{
	return (e->state == LB_TCP_ESTABLISHED || e->state == LB_TCP_FIN_WAIT1 ||
		e->state == LB_TCP_FIN_WAIT2) &&
	       !(e->shutdown & LB_RCV_SHUTDOWN);
}

static __always_inline void same_host_swap(const struct lb_same_host_tuple *t,
					   struct lb_same_host_tuple *ret)
{
	for (int i = 0; i < 4; i++) {
		ret->local_addr[i] = t->remote_addr[i];
		ret->remote_addr[i] = t->local_addr[i];
	}
	ret->local_port = t->remote_port;
	ret->remote_port = t->local_port;
}

/* Returns LB_SAME_HOST_REDIRECTS, or the reason why the message goes through TCP. */
static __always_inline __u32 same_host_redirect(struct sk_msg_md *msg)
{
	struct lb_same_host_tuple own = {}, swapped;
	struct end sender = {}, receiver = {};
	struct bpf_sock *sk = msg->sk;
	const struct tcp_sock *tp = sk ? bpf_skc_to_tcp_sock(sk) : NULL;
	struct run *run;
	__u64 *peer;

	if (!tp || !tuple_read(msg, &own))
		return LB_SAME_HOST_FAILED;
	same_host_swap(&own, &swapped);
	peer = bpf_map_lookup_elem(&lb_same_peers, &swapped);
	if (!peer)
		return LB_SAME_HOST_NO_PEER;
	same_host_read_end(tp, &sender);
	same_host_read_end((const struct tcp_sock *)*peer, &receiver);
	if (!same_host_may_send(&sender) || !same_host_may_receive(&receiver))
		return LB_SAME_HOST_CLOSING;
	/* A protocol on top of TCP, such as kernel TLS, would take plain text for a record, or
	 * never look into the queue of redirected messages. */
	if (sender.layered || receiver.layered)
		return LB_SAME_HOST_LAYERED;
	if (sender.write_seq != receiver.copied_seq)
		return LB_SAME_HOST_UNREAD;
	if (same_host_is_short_of_memory((const struct sock *)tp))
		return LB_SAME_HOST_MEMORY;

	run = bpf_sk_storage_get(&lb_same_run, sk, NULL, BPF_SK_STORAGE_GET_F_CREATE);
	if (!run)
		return LB_SAME_HOST_FAILED;
	if (!receiver.unread)
		run->messages = 0;
	if (run->messages >= LB_SAME_HOST_RUN_MAX ||
	    (__u64)receiver.unread + msg->size > receiver.rcvbuf >> 1)
		return LB_SAME_HOST_FULL;
	/* The result is SK_DROP when the peer's socket was closed in the meantime. */
	if (bpf_msg_redirect_hash(msg, &lb_same_socks, &swapped, BPF_F_INGRESS) != SK_PASS)
		return LB_SAME_HOST_FAILED;
	run->messages++;
	return LB_SAME_HOST_REDIRECTS;
}

SEC("sk_msg")
int same_host_msg(struct sk_msg_md *msg)
{
	__u32 outcome = same_host_redirect(msg);

	same_host_count(outcome, 1);
	if (outcome == LB_SAME_HOST_REDIRECTS)
		same_host_count(LB_SAME_HOST_BYTES, msg->size);
	return SK_PASS;
}

char _license[] SEC("license") = "Dual MIT/GPL";
