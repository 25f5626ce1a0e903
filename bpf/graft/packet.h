/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * A packet's headers as the programs have read them. Fields keep network byte order, and lengths
 * are in bytes.
 */
#ifndef LB_BPF_GRAFT_PACKET_H
#define LB_BPF_GRAFT_PACKET_H

#include <lb/graft.h>

#include "lib/checksum.h"
#include "lib/parse.h"

/* <sys/socket.h> is not for BPF programs. */
#define AF_INET      2
#define AF_INET6     10
#define LB_LOOPBACK  1 /* ifindex of lo in every namespace (include/linux/netdevice.h) */
#define IP_MF_OFFSET 0x3fff
#define IP_HDR_MIN   20u
#define TCP_HDR_MAX  60u
#define TS_WORDS     3u   /* of NOP NOP and the timestamps */
#define OPTION_JUMBO 0xc2 /* IPV6_TLV_JUMBO */

/* The headers of both families end where TCP begins, so that one store writes all of them back. */
struct frame {
	union {
		struct ipv6hdr ip6;
		struct {
			__u8 before[sizeof(struct ipv6hdr) - sizeof(struct iphdr)];
			struct iphdr ip4;
		};
	};
	struct tcphdr th;
	__u8 opt[TCP_HDR_MAX - sizeof(struct tcphdr)];
	__u8 spare[4]; /* bpf_csum_diff() reads whole words: this keeps it inside */
};

/* It has no padding: on Linux 6.1, tc_graft and xdp_graft have no stack to spare. */
struct packet {
	struct frame f __attribute__((aligned(8)));
	__u64 diff;   /* what the changes to the TCP header and options add to the checksum */
	__u32 ip_len; /* length of the IP header with options or extensions */
	__u32 payload;
	__u32 window; /* the announced window in bytes: scaled */
	__u32 entry, leg;
	__u8 tcp_len; /* length of the TCP header with options */
	bool ipv6;
	union {
		bool irregular;
		bool stale; /* its entry is (graft/catch_up.h); no irregular packet gets that far */
	};
	bool whole; /* f.th was read with the IP header; valid without options or extensions */
};

/*
 * The length of the TCP header, with bounds that the verifier sees. The compiler knows them from
 * graft_read_tcp() and would drop the check. Every call that takes the length as a size needs it
 * anew: the verifier of 6.1 forgets the bounds of a value that was stored on the stack.
 */
static __always_inline __u32 graft_tcp_len(const struct packet *p)
{
	__u32 len = p->tcp_len;

	asm volatile("" : "+r"(len));
	return len < TCP_HDR_MAX ? len : TCP_HDR_MAX;
}

/* The window that a packet of <leg> announces, in bytes. */
static __always_inline __u32 graft_window_of(const struct packet *p, const struct lb_graft_leg *leg)
{
	return (__u32)bpf_ntohs(p->f.th.window) << (leg->wscale_in & 15);
}

static __always_inline void graft_change32(struct packet *p, __be32 *field, __be32 to)
{
	p->diff += checksum_diff(*field, to);
	*field = to;
}

/* Gives the TCP header of a packet of <leg> the ports and numbers of the other leg. */
static __always_inline void graft_change_numbers(struct packet *p, const struct lb_graft_leg *leg)
{
	struct tcphdr *th = &p->f.th;

	p->diff += checksum_diff(th->source, leg->sport) + checksum_diff(th->dest, leg->dport);
	th->source = leg->sport;
	th->dest = leg->dport;
	graft_change32(p, &th->seq, bpf_htonl(bpf_ntohl(th->seq) + leg->seq_shift));
	if (th->ack)
		graft_change32(p, &th->ack_seq, bpf_htonl(bpf_ntohl(th->ack_seq) + leg->ack_shift));
}

#endif
