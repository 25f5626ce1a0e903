/* SPDX-License-Identifier: MIT */
/*
 * Writes the PROXY header of a TCP connection. The daemon and tc_nat both compile this file, so a
 * backend gets the same bytes on every forwarding path.
 */
#ifndef LB_PROXY_HEADER_H
#define LB_PROXY_HEADER_H

#include <lb/address.h>

/* The longest header: version 1 with two IPv6 addresses of 39 characters. */
#define LB_PROXY_TEXT_MAX 104u
/* Keeps a position inside the text, in a way that the verifier sees. */
#define LB_PROXY_TEXT_MASK 127u

/* Version 2: the signature, the command, the family, and the length of the rest in two bytes. */
#define LB_PROXY_V2_SIGNATURE "\r\n\r\n\0\r\nQUIT\n"
#define LB_PROXY_V2_PROXY     0x21
#define LB_PROXY_V2_TCP4      0x11
#define LB_PROXY_V2_TCP6      0x21
#define LB_PROXY_V2_HEAD      16u
#define LB_PROXY_V2_IP4       12u /* bytes of two addresses and two ports */
#define LB_PROXY_V2_IP6       36u

/* In BPF these functions are not static, so that the verifier checks each of them once. */
#ifdef __bpf__
#define LB_PROXY_WRITER __attribute__((noinline)) int
#else
#define LB_PROXY_WRITER static inline int
#endif

/* A header, and the connection that it describes. */
struct lb_proxy_text {
	lb_ip addr[2]; /* the client's, and the one that it has connected to */
	lb_port port[2];
	__u32 ipv6;
	__u32 len;
	/* LB_PROXY_TEXT_MAX bytes fit behind every position. */
	__u8 bytes[2 * (LB_PROXY_TEXT_MASK + 1)];
};

static inline void lb_proxy_put(struct lb_proxy_text *t, __u32 byte)
{
	t->bytes[t->len++ & LB_PROXY_TEXT_MASK] = (__u8)byte;
}

/* The 16 bits at <p>, which are in network byte order. */
static inline __u32 lb_proxy_get16(const void *p)
{
	const __u8 *bytes = p;

	return (__u32)bytes[0] << 8 | bytes[1];
}

/* --- version 1: a line of text ---------------------------------------------------------------- */

/* <value> has 16 bits. */
LB_PROXY_WRITER lb_proxy_put_decimal(struct lb_proxy_text *t, __u32 value)
{
	for (__u32 unit = 10000; t && unit; unit /= 10)
		if (value >= unit || unit == 1)
			lb_proxy_put(t, '0' + value / unit % 10);
	return 0;
}

/* <value> has 16 bits. */
LB_PROXY_WRITER lb_proxy_put_hex(struct lb_proxy_text *t, __u32 value)
{
	for (int shift = 12; t && shift >= 0; shift -= 4) {
		__u32 digit = value >> shift & 15;

		if (value >> shift || !shift)
			lb_proxy_put(t, digit < 10 ? '0' + digit : 'a' + digit - 10);
	}
	return 0;
}

LB_PROXY_WRITER lb_proxy_put_ipv4(struct lb_proxy_text *t, lb_ipv4 addr)
{
	for (int shift = 24; t && shift >= 0; shift -= 8) {
		lb_proxy_put_decimal(t, LB_BE32(addr) >> shift & 0xff);
		if (shift)
			lb_proxy_put(t, '.');
	}
	return 0;
}

/*
 * The groups of t->addr[<which>] that "::" stands for, a bit for each: the first of the longest
 * runs of two or more zeros (RFC 5952, 4.2).
 */
LB_PROXY_WRITER lb_proxy_find_gap(const struct lb_proxy_text *t, __u32 which)
{
	__u32 starts = 0, run = 1;

	if (!t)
		return 0;
	for (__u32 i = 0; i < 8; i++) /* the subtraction borrows only from a zero */
		starts |= (lb_proxy_get16((const __u8 *)t->addr[which & 1] + 2 * i) - 1) >> 31 << i;
	/* Each round keeps the starts of the runs that are one group longer. */
	for (__u32 i = 1; i < 8 && starts & starts >> 1; i++) {
		starts &= starts >> 1;
		run = run << 1 | 1;
	}
	return run > 1 ? (int)(run * (starts & -starts)) : 0;
}

/* Writes t->addr[<which>] as inet_ntop(3) of glibc does. */
LB_PROXY_WRITER lb_proxy_put_ipv6(struct lb_proxy_text *t, __u32 which)
{
	const __be32 *addr;
	bool dotted;
	__u32 gap;

	if (!t)
		return 0;
	addr = t->addr[which & 1];
	gap = (__u32)lb_proxy_find_gap(t, which);
	/* IPv4-compatible and IPv4-mapped addresses end like IPv4 (RFC 4291, 2.5.5). */
	dotted = gap == 0x3f || lb_ip_is_mapped(addr);
	for (__u32 i = 0; i < 8; i++) {
		bool left_out = gap >> i & 1;

		/* A gap has a colon where it begins, and the next group brings the second one. */
		if (left_out ? !(gap << 1 >> i & 1) : i > 0)
			lb_proxy_put(t, ':');
		if (dotted && i == 6)
			return lb_proxy_put_ipv4(t, addr[3]);
		if (!left_out)
			lb_proxy_put_hex(t, lb_proxy_get16((const __u8 *)addr + 2 * i));
	}
	if (gap >> 7 & 1)
		lb_proxy_put(t, ':');
	return 0;
}

/* Sets t->bytes and t->len. */
LB_PROXY_WRITER lb_proxy_write_v1(struct lb_proxy_text *t)
{
	if (!t)
		return 0;
	t->len = sizeof("PROXY TCP") - 1;
	__builtin_memcpy(t->bytes, "PROXY TCP", sizeof("PROXY TCP") - 1);
	lb_proxy_put(t, t->ipv6 ? '6' : '4');
	for (__u32 i = 0; i < 2; i++) {
		lb_proxy_put(t, ' ');
		if (t->ipv6)
			lb_proxy_put_ipv6(t, i);
		else
			lb_proxy_put_ipv4(t, t->addr[i][0]);
	}
	for (__u32 i = 0; i < 2; i++) {
		lb_proxy_put(t, ' ');
		lb_proxy_put_decimal(t, lb_proxy_get16(&t->port[i]));
	}
	lb_proxy_put(t, '\r');
	lb_proxy_put(t, '\n');
	return 0;
}

/* --- version 2: binary ------------------------------------------------------------------------ */

/* Sets t->bytes and t->len. The header has no type-length-values. */
static inline void lb_proxy_write_v2(struct lb_proxy_text *t)
{
	__u32 size = t->ipv6 ? LB_PROXY_V2_IP6 : LB_PROXY_V2_IP4;
	__u8 *body = t->bytes + LB_PROXY_V2_HEAD;

	__builtin_memcpy(t->bytes, LB_PROXY_V2_SIGNATURE, sizeof(LB_PROXY_V2_SIGNATURE) - 1);
	t->bytes[12] = LB_PROXY_V2_PROXY;
	t->bytes[13] = t->ipv6 ? LB_PROXY_V2_TCP6 : LB_PROXY_V2_TCP4;
	t->bytes[14] = 0;
	t->bytes[15] = (__u8)size;
	if (t->ipv6) {
		__builtin_memcpy(body, t->addr, sizeof(t->addr));
	} else {
		__builtin_memcpy(body, t->addr[0], sizeof(lb_ipv4));
		__builtin_memcpy(body + sizeof(lb_ipv4), t->addr[1], sizeof(lb_ipv4));
	}
	__builtin_memcpy(body + size - sizeof(t->port), t->port, sizeof(t->port));
	t->len = LB_PROXY_V2_HEAD + size;
}

#endif
