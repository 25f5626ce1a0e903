/* SPDX-License-Identifier: MIT */
/* What the daemon asks the program tcp_numbers. Question and answer are one packet. */
#ifndef LB_TCP_NUMBERS_H
#define LB_TCP_NUMBERS_H

#include <linux/types.h>

/* The sequence numbers of a socket, in host byte order. */
struct lb_tcp_numbers {
	__u32 snd_una, snd_nxt, rcv_nxt;
};

struct lb_tcp_numbers_packet {
	__u8 ethernet[16]; /* zeros: the kernel runs a TC program only on a frame */
	/* A struct bpf_sock_tuple of packets from the peer. */
	__u32 tuple[9];
	__u32 ipv6;
	struct lb_tcp_numbers answer;
};

#endif
