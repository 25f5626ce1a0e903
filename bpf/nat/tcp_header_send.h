/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The PROXY header of a flow on the path `nat`: how tc_nat prepares it, and turns a packet into it.
 * nat/tcp_header.h decides when.
 */
#ifndef LB_BPF_NAT_TCP_HEADER_SEND_H
#define LB_BPF_NAT_TCP_HEADER_SEND_H

#include <lb/proxy_header.h>

#include "graft/device.h"
#include "graft/split.h"
#include "graft/transparent.h"
#include "nat/tcp_compose.h"
#include "nat/tcp_header.h"

#define NAT_TS_OPTION_BYTES 12u /* with two NOPs */

/* The header that this CPU works on. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct lb_proxy_text);
} lb_nat_text SEC(".maps");

/* A new flow keeps the version that its rule has now, whatever a reload does later. */
static __always_inline void nat_header_order(struct lb_graft *g, const struct lb_nat_rule *rule)
{
	__u32 version = rule->header;

	if (version)
		g->leg[1].flags |= version == 1 ? LB_GRAFT_HEADER_V1 : LB_GRAFT_HEADER_V2;
}

/* Writes the header of the flow whose packets go to the client by <back>. */
static __always_inline struct lb_proxy_text *nat_header_write(const struct lb_graft_leg *back)
{
	__u32 zero = 0;
	struct lb_proxy_text *t = bpf_map_lookup_elem(&lb_nat_text, &zero);

	if (!t)
		return NULL;
	for (int i = 0; i < 4; i++) {
		t->addr[0][i] = back->daddr[i];
		t->addr[1][i] = back->saddr[i];
	}
	t->port[0] = back->dport;
	t->port[1] = back->sport;
	t->ipv6 = back->fixed & LB_GRAFT_IPV6;
	if (back->flags & LB_GRAFT_HEADER_V1)
		lb_proxy_write_v1(t);
	else
		lb_proxy_write_v2(t);
	return t;
}

/*
 * Notes the length of the header, and takes it from the window of the SYN-ACK in <p>. Not static:
 * the verifier checks it once.
 */
__noinline int nat_header_reserve(struct packet *p)
{
	__u32 entry = p ? p->entry : 0, window;
	struct lb_nat_side *s = nat_side_of(entry);
	const struct lb_graft *g = graft_of(entry);
	const struct lb_proxy_text *t = g ? nat_header_write(&g->leg[1]) : NULL;
	__be16 left;

	if (!p || !s || !t)
		return 0;
	s->header.len = (__u8)t->len;
	window = bpf_ntohs(p->f.th.window);
	left = bpf_htons((__u16)(window > t->len ? window - t->len : 0));
	p->diff += checksum_diff(p->f.th.window, left);
	p->f.th.window = left;
	return 0;
}

/* Keeps the window and the timestamps of the client's packet in <r>, as the backend gets them. */
static __always_inline void nat_header_learn(struct nat_scratch *r, const struct lb_graft *g,
					     struct lb_nat_header *h)
{
	__u32 at;

	r->o.ts_shift = g->leg[0].ts_shift;
	r->o.ecr_shift = g->leg[1].ts_shift;
	nat_change_any(&r->p, &r->o);
	at = r->o.ts_at;
	asm volatile("" : "+r"(at)); /* the verifier needs bounds of this very register */
	if (at <= OPT_MAX - sizeof(h->timestamps))
		__builtin_memcpy(h->timestamps, &r->p.f.opt[at], sizeof(h->timestamps));
	h->has_timestamps = at != 0;
	h->window = r->p.f.th.window;
}

/*
 * How many bytes of the header the backend lacks and can take in one segment. That is one at least,
 * which probes a closed window.
 */
static __always_inline __u32 nat_header_piece(const struct lb_graft *g, __u32 acked, __u32 missing)
{
	__u32 mss = nat_mss(g->leg[0].fixed & LB_GRAFT_IPV6, g->leg[0].mtu);
	__u32 window = g->leg[1].edge - acked, len = missing < window ? missing : window;

	if (mss > NAT_TS_OPTION_BYTES && len > mss - NAT_TS_OPTION_BYTES)
		len = mss - NAT_TS_OPTION_BYTES;
	return len ?: 1;
}

/* Composes the TCP header of a segment that begins at <seq>. */
static __always_inline void nat_header_compose(struct nat_scratch *r, const struct lb_graft *g,
					       const struct lb_nat_header *h, __u32 seq)
{
	__be32 *word = (__be32 *)r->p.f.opt;
	struct tcphdr *th = &r->p.f.th;

	nat_compose_empty(&r->p);
	tcp_flag_word(th) = TCP_FLAG_ACK | TCP_FLAG_PSH;
	th->seq = bpf_htonl(seq);
	th->ack_seq = bpf_htonl(g->leg[0].ack_max + g->leg[0].ack_shift);
	th->window = h->window;
	if (h->has_timestamps) {
		word[0] = bpf_htonl(HEAD_TS);
		word[1] = h->timestamps[0];
		word[2] = h->timestamps[1];
		r->p.tcp_len += NAT_TS_OPTION_BYTES;
	}
	r->leg = g->leg[0];
}

/*
 * Sends the segment that was composed, with <len> bytes of <t> from <from> on. Returns the
 * program's verdict. Not static: the verifier checks it once.
 */
__noinline int nat_header_emit(struct __sk_buff *skb, struct nat_scratch *r,
			       struct lb_proxy_text *t, __u32 from, __u64 len)
{
	__u64 last = len - 1;
	__u8 *piece;

	/* Linux 6.1 knows the bounds only of the very register that is compared. */
	asm volatile("" : "+r"(last));
	if (!r || !t || last >= LB_PROXY_TEXT_MAX)
		return TC_ACT_SHOT;
	len = last + 1;
	piece = &t->bytes[from & LB_PROXY_TEXT_MASK];
	/* The sum is over whole words. */
	piece[len] = piece[len + 1] = piece[len + 2] = 0;
	r->p.payload = (__u32)len;
	r->p.diff = (__u32)bpf_csum_diff(NULL, 0, (__be32 *)piece, (len + 3) & 0x7c, 0);
	if (nat_overwrite(skb, r) ||
	    bpf_skb_store_bytes(skb, skb->len - (__u32)len, piece, len, BPF_F_RECOMPUTE_CSUM))
		return graft_fail();
	graft_count(LB_GRAFT_COUNT_FORWARDED);
	return graft_send(skb, &r->leg);
}

/*
 * Turns the packet in <r> into the header, or into what the backend lacks of it. Returns the
 * program's verdict. Not static: the verifier checks it once.
 */
__noinline int nat_header_send(struct __sk_buff *skb, struct nat_scratch *r)
{
	__u32 entry = r ? r->p.entry : 0, acked, missing;
	struct lb_nat_side *s = nat_side_of(entry);
	struct lb_graft *g = graft_of(entry);
	bool from_client;

	if (!r || !s || !g)
		return TC_ACT_SHOT;
	from_client = nat_header_is_from_client(&r->p, g);
	if (from_client)
		nat_header_learn(r, g, &s->header);
	else if (!s->header.sends)
		return TC_ACT_SHOT;
	if (!s->header.sends)
		__sync_fetch_and_add(&g->leg[0].came.both, 1);
	/* The wait for a RESCUE counts from <sent_ns>, and must not begin anew. */
	if (!(s->live & LB_NAT_HELD))
		s->sent_ns = bpf_ktime_get_ns();
	s->header.sends += s->header.sends < 0xff;
	/* The client's data or FIN waits in the CPU's backlog, and follows the header. */
	if (from_client && nat_header_has_content(&r->p, g, s))
		graft_clone_again(skb);
	acked = *(volatile __u32 *)&g->leg[1].ack_max;
	missing = nat_header_end(g, s) - acked;
	/* Another CPU has just seen the acknowledgement. */
	if (!missing || missing > s->header.len)
		return TC_ACT_SHOT;
	nat_header_compose(r, g, &s->header, acked);
	graft_mind_transparent(skb, g, false);
	return nat_header_emit(skb, r, nat_header_write(&g->leg[1]), s->header.len - missing,
			       nat_header_piece(g, acked, missing));
}

#endif
