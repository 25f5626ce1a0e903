// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * xdp_udp: forwards the datagrams of UDP flows in the driver (include/lb/xdp.h). xdp_graft calls
 * it. Counting and rewriting are those of tc_udp.
 *
 * The program must never drop a datagram, or change or count one that it passes. So only tc_udp
 * notes strays and counts what waits at a gate.
 */
#define HOOK_XDP
#define UDP_STEP static __always_inline
#include "udp/flow.h"
#include "udp/rewrite.h"
#include "udp/route.h"
#include "xdp/route.h"
#include "xdp/trial.h"

/* Keeps clang from giving each member of a struct 8 bytes of the stack. */
#define XDP_UDP_KEEP_WHOLE(variable) asm volatile("" : : "r"(&(variable)) : "memory")

/*
 * Whether the gate of <leg> is open, and has no datagram behind it.
 *
 * A datagram that was passed waits for the end of the driver's batch before tc_udp counts it, and
 * the daemon may open the gate meanwhile. So tc_udp forwards the first datagram after those for the
 * sockets, and with it the rest of that batch. Answers begin with an open gate.
 */
static __always_inline bool xdp_udp_is_open(const struct lb_udp_flow *f, __u32 leg, __u32 epoch)
{
	const struct lb_udp_side *from = leg ? &f->side[1] : &f->side[0];

	return udp_gate_is_open(UDP_READ(from->gate), epoch) && from->left == LB_UDP_PASS_NONE &&
	       (leg || (from->forwarded && udp_is_proven(f)));
}

static __always_inline bool xdp_udp_find_route(struct xdp_route *route, const struct udp_packet *p,
					       const struct lb_udp_flow *f,
					       const struct udp_found *found,
					       const struct lb_udp_key *to)
{
	struct lb_nat_route to_peer = {};

	/* Routes name a bond, and not its member. udp_route() also checks the way back. */
	if (udp_route(p, route->in->ifindex, to, &to_peer) ||
	    !xdp_aim(route, to_peer.ifindex, route->in->ifindex))
		return false;
	if (udp_has_pseudo_sum(p))
		return xdp_pass_to_tc(LB_XDP_PASS_CHECKSUM);
	return xdp_find_hop(route, to_peer.hop, p->ipv6, p->ipv6 ? to->peer : &to->peer[3],
			    udp_ip_len(p) + sizeof(p->uh) + p->bytes) &&
	       xdp_admits_datagram(route, f, found->entry, found->leg);
}

static __always_inline void xdp_udp_rewrite(struct udp_packet *p, const struct lb_udp_key *to,
					    __u8 hop_limit)
{
	const struct udp_change change = udp_rewrite(p, to, hop_limit);

	/* A checksum of 0 says that there is none (RFC 768). */
	if (p->uh.check)
		p->uh.check =
			checksum_update(p->uh.check, change.addresses + change.ports) ?: 0xffff;
}

static __always_inline __u32 xdp_udp_words(bool ipv6)
{
	return ((ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr)) + sizeof(struct udphdr)) / 4;
}

/* Like udp_read(), but without a call. <ipv6> is a constant. */
static __always_inline bool xdp_udp_read(const struct xdp_md *ctx, bool ipv6, struct udp_packet *p)
{
	const __u8 *frame = xdp_frame_of(ctx), *end = xdp_end_of(ctx);
	const __u32 *ip = (const __u32 *)(frame + ETH_HLEN);

	if ((const __u8 *)(ip + xdp_udp_words(ipv6)) > end)
		return false;
	for (__u32 i = 0; i < xdp_udp_words(ipv6); i++)
		(ipv6 ? (__u32 *)&p->ip6 : (__u32 *)&p->ip4)[i] = ip[i];
	return udp_parse(p, ipv6, (__u32)(end - frame));
}

static __always_inline void xdp_udp_write(const struct xdp_md *ctx, bool ipv6,
					  const struct udp_packet *p)
{
	__u32 *ip = xdp_ip_of(ctx);

	if ((void *)(ip + xdp_udp_words(ipv6)) > xdp_end_of(ctx))
		return;
	for (__u32 i = 0; i < xdp_udp_words(ipv6); i++)
		ip[i] = (ipv6 ? (const __u32 *)&p->ip6 : (const __u32 *)&p->ip4)[i];
}

static __always_inline int xdp_udp_forward(struct xdp_md *ctx, struct udp_packet *p)
{
	const struct lb_udp_meta *meta = udp_element_of(&lb_udp_meta, 0);
	struct lb_udp_shared *shared = udp_element_of(&lb_udp_shared, 0);
	struct udp_found found = {};
	struct lb_udp_flow *f;
	struct lb_udp_key to;
	struct xdp_route route;
	__u32 hop_limit;
	int verdict;

	if (!meta || !shared || !xdp_arrive(ctx, &route))
		return XDP_PASS;
	p->hash = lb_udp_hash(&p->key, meta->secret);
	if (!udp_find(&p->key, p->hash, meta->buckets, 0, &found) &&
	    !udp_find(&p->key, p->hash, meta->buckets, 1, &found))
		return XDP_PASS;
	f = udp_element_of(&lb_udp_flows, found.entry);
	if (!f || !xdp_udp_is_open(f, found.leg, meta->epoch))
		return XDP_PASS;
	to = found.leg ? f->side[0].key : f->side[1].key;
	XDP_UDP_KEEP_WHOLE(to);
	hop_limit = udp_hop_limit(shared, p);
	if (!hop_limit || !xdp_udp_find_route(&route, p, f, &found, &to))
		return XDP_PASS;
	verdict = xdp_verdict(&route);
	if (verdict == XDP_PASS)
		return XDP_PASS;
	udp_note_seen(found.leg ? &f->side[1] : &f->side[0]);
	if (!udp_note(f, &found, p, shared))
		return XDP_PASS;

	xdp_send(ctx, &route);
	xdp_udp_rewrite(p, &to, hop_limit);
	if (p->ipv6)
		xdp_udp_write(ctx, true, p);
	else
		xdp_udp_write(ctx, false, p);
	udp_count(LB_UDP_PASS_NONE, 1);
	return verdict;
}

SEC("xdp")
int xdp_udp(struct xdp_md *ctx)
{
	const struct ethhdr *eth = xdp_ethernet_of(ctx);
	struct udp_packet p = {};

	XDP_UDP_KEEP_WHOLE(p);
	if (!eth || !(eth->h_proto == bpf_htons(ETH_P_IPV6) ? xdp_udp_read(ctx, true, &p)
							    : xdp_udp_read(ctx, false, &p)))
		return XDP_PASS;
	return xdp_udp_forward(ctx, &p);
}

char _license[] SEC("license") = "Dual MIT/GPL";
