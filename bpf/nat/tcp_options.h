/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The options of a handshake that tc_nat forwards, and what this host's sysctls demand of them. */
#ifndef LB_BPF_NAT_TCP_OPTIONS_H
#define LB_BPF_NAT_TCP_OPTIONS_H

#include <lb/nat_route.h>

#include "graft/options.h"
#include "nat/scratch.h"

#define OPT_MSS    2
#define OPT_WSCALE 3
#define OPT_MD5    19 /* TCP authentication covers the addresses: nobody may change them */
#define OPT_AO     29
#define OPT_MPTCP  30 /* further connections of the client would reach other backends */
#define OPT_FAST_OPEN \
	34 /* a cookie is valid for one backend, and a SYN with data is not forwarded */

/* Where the flags ECE, CWR and AE (RFC 9768) begin in the fourth word of a TCP header. */
#define NAT_ECN_SHIFT 22

/* What the sysctls of this host demand of a handshake. */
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

/* The largest segment that packets of <mtu> bytes can carry. */
static __always_inline __u32 nat_mss(bool ipv6, __u32 mtu)
{
	__u32 headers = (ipv6 ? sizeof(struct ipv6hdr) : IP_HDR_MIN) + sizeof(struct tcphdr);

	return mtu > headers ? mtu - headers : 0;
}

/* The MTU that the MSS in the options <opt> of a SYN needs. 0: they begin with another option. */
static __always_inline __u16 nat_mtu_for(bool ipv6, const __u8 *opt)
{
	__u32 mtu = ((__u32)opt[2] << 8 | opt[3]) + (ipv6 ? sizeof(struct ipv6hdr) : IP_HDR_MIN) +
		    sizeof(struct tcphdr);

	if (opt[0] != OPT_MSS)
		return 0;
	return mtu < LB_GRAFT_MTU_MAX ? mtu : LB_GRAFT_MTU_MAX;
}

struct nat_walk {
	struct nat_options *o;
	__u8 opt[64]; /* a power of two, so that a mask keeps every offset inside */
	__u32 at, end;
};

/* Both clocks may show the same, but a shift of 0 would mean that it is not yet fixed. */
static __always_inline __u32 nat_new_tsval(struct nat_options *o)
{
	if (!o->clock)
		return o->tsval + o->ts_shift;
	o->clock += o->clock == o->tsval;
	return o->clock;
}

static __always_inline void nat_change_timestamps(struct nat_walk *w, __u32 at)
{
	struct nat_options *o = w->o;
	__u32 echo = graft_read32(w->opt, at + 6);

	o->tsval = graft_read32(w->opt, at + 2);
	o->ts_at = (__u8)(at + 2);
	graft_write32(w->opt, at + 2, nat_new_tsval(o));
	graft_write32(w->opt, at + 6, echo ? echo - o->ecr_shift : 0);
}

static __always_inline void nat_change_mss(struct nat_walk *w, __u32 at)
{
	__u32 mss = (__u32)w->opt[(at + 2) & 63] << 8 | w->opt[(at + 3) & 63];

	if (mss < w->o->mss_min)
		mss = w->o->mss_min;
	if (mss > w->o->mss_max)
		mss = w->o->mss_max;
	w->opt[(at + 2) & 63] = (__u8)(mss >> 8);
	w->opt[(at + 3) & 63] = (__u8)mss;
}

/* Not static: the verifier checks it once, not at each place of an option. */
__noinline int nat_blank_option(__u8 (*opt)[64], __u32 at, __u32 len)
{
	for (__u32 i = 0; opt && i < OPT_MAX && i < len; i++)
		(*opt)[(at + i) & 63] = OPT_NOP;
	return 0;
}

static long nat_step_option(__u32 n, void *ctx)
{
	struct nat_walk *w = ctx;
	__u32 at = w->at, kind, len;

	if (at >= w->end)
		return 1;
	kind = w->opt[at & 63];
	if (kind == OPT_END)
		return 1;
	if (kind == OPT_NOP) {
		w->at = at + 1;
		return 0;
	}
	len = w->opt[(at + 1) & 63];
	if (len < 2 || at + len > w->end)
		return 1;
	if (kind == OPT_MPTCP || kind == OPT_FAST_OPEN ||
	    (kind < 32 && w->o->refused >> kind & 1)) {
		nat_blank_option(&w->opt, at, len);
	} else if (kind == OPT_MSS && len == 4) {
		nat_change_mss(w, at);
	} else if (kind == OPT_WSCALE && len == 3) {
		w->o->wscale = w->opt[(at + 2) & 63];
		w->o->has_wscale = 1;
	} else if (kind == OPT_TS && len == TS_BYTES) {
		nat_change_timestamps(w, at);
	} else if (kind == OPT_MD5 || kind == OPT_AO) {
		w->o->fixed = 1;
	}
	w->at = at + len;
	return 0;
}

/* Not static, so that the verifier checks it once. */
__noinline int nat_change_any(struct packet *p, struct nat_options *o)
{
	struct nat_walk w = {.o = o};

	if (!p || !o)
		return 0;
	w.end = p->tcp_len - sizeof(struct tcphdr);
	__builtin_memcpy(w.opt, p->f.opt, OPT_MAX);
	bpf_loop(OPT_MAX, nat_step_option, &w, 0);
	p->diff += (__u32)bpf_csum_diff((__be32 *)p->f.opt, OPT_MAX, (__be32 *)w.opt, OPT_MAX, 0);
	__builtin_memcpy(p->f.opt, w.opt, OPT_MAX);
	return 0;
}

/* Follows this host's sysctls. A backend answers only what the SYN offers, so that is changed. */
static __always_inline void nat_follow_sysctls(struct packet *p, struct nat_options *o)
{
	const struct lb_nat_sysctls h = nat_sysctls_of();
	__be32 *flags = &tcp_flag_word(&p->f.th);

	o->mss_min = h.mss_min;
	o->refused = p->f.th.ack ? 0 : h.refused;
	if (h.ecn == LB_NAT_ECN_REFUSED && !p->f.th.ack)
		graft_change32(p, flags, *flags & ~bpf_htonl(7 << NAT_ECN_SHIFT));
}

/*
 * Changes the options of a SYN or SYN-ACK. The layout of Linux (MSS, SACK permitted, timestamps,
 * window scale, in twenty bytes) has a fast path.
 */
static __always_inline void nat_change_options(struct packet *p, struct nat_options *o)
{
	__be32 *word = (__be32 *)p->f.opt;
	__u32 mss = bpf_ntohl(word[0]) & 0xffff, echo;

	nat_follow_sysctls(p, o);
	if (o->refused || mss < o->mss_min || p->tcp_len != 40 ||
	    (word[0] & bpf_htonl(0xffff0000)) != bpf_htonl(0x02040000) ||
	    word[1] != bpf_htonl(0x0402080a) ||
	    (word[4] & bpf_htonl(0xffffff00)) != bpf_htonl(0x01030300)) {
		nat_change_any(p, o);
		return;
	}
	if (mss > o->mss_max)
		graft_change32(p, &word[0], bpf_htonl(0x02040000 | (o->mss_max & 0xffff)));
	o->tsval = bpf_ntohl(word[2]);
	echo = bpf_ntohl(word[3]);
	o->ts_at = 8;
	o->wscale = bpf_ntohl(word[4]) & 0xff;
	o->has_wscale = 1;
	graft_change32(p, &word[2], bpf_htonl(nat_new_tsval(o)));
	graft_change32(p, &word[3], bpf_htonl(echo ? echo - o->ecr_shift : 0));
}

#endif
