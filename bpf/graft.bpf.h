/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * All parts of the graft program share this file: the tables, a packet's headers as they were read,
 * and the copy of a packet that our own socket gets while a flow is taken over.
 *
 * graft_read_packet() never changes a packet. It ignores a packet that is shorter than its headers
 * say. Fields keep network byte order, lengths are in bytes.
 */
#ifndef LB_BPF_GRAFT_H
#define LB_BPF_GRAFT_H

#include "chunks.bpf.h"
#include "kernel.bpf.h"
#include "parse.bpf.h"

/* <sys/socket.h> is not for BPF programs. */
#define AF_INET      2
#define AF_INET6     10
#define LB_LOOPBACK  1 /* ifindex of lo in every namespace (include/linux/netdevice.h) */
#define IP_MF_OFFSET 0x3fff
#define IP_HDR_MIN   20u
#define TCP_HDR_MAX  60u
#define OPTION_JUMBO 0xc2 /* IPV6_TLV_JUMBO */

/* Sizes are placeholders: the daemon sets them before load. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 2);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_graft_v4);
	__type(value, __u32); /* pair * 2 + leg */
} lb_graft_v4 SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 2);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_graft_v6);
	__type(value, __u32);
} lb_graft_v6 SEC(".maps");

/* The first chunk of the pairs. graft_of() finds those of all chunks. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* pair */
	__type(value, struct lb_graft);
} lb_grafts SEC(".maps");
CHUNKS_DIRECTORY(lb_graft_dir);
#pragma GCC poison lb_grafts

/* The daemon sets it before load, if the table has more than one chunk. */
const volatile __u32 graft_chunk_bits = LB_GRAFT_PAIRS_BITS;

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, LB_GRAFT_RING_BYTES);
} lb_graft_ring SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_graft_meta);
} lb_graft_meta SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_GRAFT_COUNT_MAX_);
	__type(key, __u32); /* enum lb_graft_counter */
	__type(value, __u64);
} lb_graft_count SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_GRAFT_HOPS_MAX);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_graft_gateway);
} lb_graft_hops SEC(".maps");

static __always_inline void graft_count(__u32 which)
{
	__u64 *n = bpf_map_lookup_elem(&lb_graft_count, &which);

	if (n)
		++*n;
}

static __always_inline struct lb_graft_meta *graft_meta_of(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_graft_meta, &zero);
}

static __always_inline struct lb_graft *graft_of(__u32 pair)
{
	return chunks_entry_of(&lb_graft_dir, 1u << graft_chunk_bits, pair);
}

/*
 * Returns the pair that <index> names, and sets *leg. <index> is a value of lb_graft_v4 or
 * lb_graft_v6; when it is NULL, so is the result.
 */
static __always_inline struct lb_graft *graft_pair_of(const __u32 *index, __u32 *leg)
{
	__u32 pair;

	if (!index)
		return NULL;
	*leg = *index & 1;
	pair = *index >> 1;
	return graft_of(pair);
}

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

struct packet {
	struct frame f __attribute__((aligned(8)));
	__u32 ip_len;  /* length of the IP header with options or extensions */
	__u32 tcp_len; /* length of the TCP header with options */
	__u32 payload;
	__u32 window; /* the announced window in bytes: scaled */
	__u64 diff;   /* what the changes to the TCP header and options add to the checksum */
	__u32 pair, leg;
	bool ipv6;
	bool irregular;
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

static __always_inline __u16 graft_fold(__u64 sum)
{
	sum = (sum & 0xffffffff) + (sum >> 32);
	sum = (sum & 0xffff) + ((sum >> 16) & 0xffff) + (sum >> 32);
	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	return (__u16)sum;
}

/* What a hop limit that is lower by one adds to the sum of an IPv4 header. */
#define TTL_DIFF bpf_htons(0xfeff)

/* What replacing the word <from> by <to> adds to a checksum. */
static __always_inline __u64 graft_sum_diff(__be32 from, __be32 to)
{
	return (__u64)(__u32)~from + to;
}

static __always_inline void graft_change32(struct packet *p, __be32 *field, __be32 to)
{
	p->diff += graft_sum_diff(*field, to);
	*field = to;
}

/*
 * Copies <n> bytes from the IP header on; <n> is a constant and a multiple of 4. Nearly always the
 * linear part of the packet has all of them. If a driver left them elsewhere, this costs a call.
 */
static __always_inline bool graft_read_headers(struct __sk_buff *skb, void *to, __u32 n)
{
	const __u8 *ip = (__u8 *)(long)skb->data + ETH_HLEN, *end = (__u8 *)(long)skb->data_end;

	if (ip + n > end)
		return !bpf_skb_load_bytes(skb, ETH_HLEN, to, n);
	for (__u32 i = 0; i < n / 4; i++) /* memcpy would go byte by byte */
		((__u32 *)to)[i] = ((const __u32 *)ip)[i];
	return true;
}

static __always_inline int graft_read_ipv4(struct __sk_buff *skb, struct packet *p)
{
	struct iphdr *ip = &p->f.ip4;
	int ret;

	/* Reads the TCP header in one go too: most packets have one, and no IP options. */
	p->whole = graft_read_headers(skb, ip, sizeof(*ip) + sizeof(p->f.th));
	if (!p->whole && !graft_read_headers(skb, ip, sizeof(*ip)))
		return PARSED_OTHER;
	ret = parse_ipv4(ip, &p->ip_len);
	if (ret != PARSED_TCP)
		return ret;
	p->irregular = p->ip_len != IP_HDR_MIN || (ip->frag_off & bpf_htons(IP_MF_OFFSET));
	return PARSED_TCP;
}

/*
 * Above 64 KB (BIG TCP) the kernel itself puts the length into a header between IPv6 and TCP. It
 * removes that header before it segments the packet (ipv6_gso_segment), so the header may stay.
 */
static __always_inline bool graft_is_jumbo(struct __sk_buff *skb, const struct packet *p)
{
	struct {
		__u8 next, len, option, option_len;
		__be32 bytes;
	} ext;

	return p->f.ip6.nexthdr == IPPROTO_HOPOPTS && !p->f.ip6.payload_len && skb->gso_size &&
	       !bpf_skb_load_bytes(skb, ETH_HLEN + sizeof(p->f.ip6), &ext, sizeof(ext)) &&
	       ext.next == IPPROTO_TCP && !ext.len && ext.option == OPTION_JUMBO;
}

static __always_inline int graft_read_ipv6(struct __sk_buff *skb, struct packet *p)
{
	struct ipv6hdr *ip = &p->f.ip6;
	int ret;

	p->ipv6 = true;
	p->whole = graft_read_headers(skb, ip, sizeof(*ip) + sizeof(p->f.th));
	if (!p->whole && !graft_read_headers(skb, ip, sizeof(*ip)))
		return PARSED_OTHER;
	ret = parse_ipv6(skb, ETH_HLEN, ip, &p->ip_len);
	if (ret == PARSED_TCP && ip->nexthdr != IPPROTO_TCP) {
		p->whole = false;
		p->irregular = !graft_is_jumbo(skb, p);
	}
	return ret;
}

/* PARSED_TCP or PARSED_ICMP when the packet may belong to a graft. */
static __always_inline int graft_read_packet(struct __sk_buff *skb, struct packet *p)
{
	int ret = PARSED_OTHER;

	if (skb->protocol == bpf_htons(ETH_P_IP))
		ret = graft_read_ipv4(skb, p);
	else if (skb->protocol == bpf_htons(ETH_P_IPV6))
		ret = graft_read_ipv6(skb, p);
	if (ret == PARSED_TCP && (p->irregular || !p->whole) &&
	    bpf_skb_load_bytes(skb, ETH_HLEN + p->ip_len, &p->f.th, sizeof(p->f.th)))
		return PARSED_OTHER;
	return ret;
}

/* Reads the TCP options and the lengths. False when headers and lengths contradict each other. */
static __always_inline bool graft_read_tcp(struct __sk_buff *skb, struct packet *p,
					   const struct lb_graft_leg *leg)
{
	__u32 head = p->f.th.doff * 4, total, options;

	/* A frame may be padded, so its own length counts only where IP gives none. That is above
	 * 64 KB (BIG TCP), where no frame is padded. */
	if (p->ipv6)
		total = p->f.ip6.payload_len ? bpf_ntohs(p->f.ip6.payload_len) + p->ip_len : 0;
	else
		total = bpf_ntohs(p->f.ip4.tot_len);
	if (!total)
		total = skb->len - ETH_HLEN;
	if (head < sizeof(struct tcphdr) || p->ip_len + head > total || total > skb->len - ETH_HLEN)
		return false;
	options = head - sizeof(struct tcphdr);
	asm volatile("" : "+r"(options));
	if (options > sizeof(p->f.opt))
		return false;
	/* Options are whole words, so `> 3` means `!= 0`. A verifier before 6.8 does not
	 * conclude from `!= 0` that the size is at least 1 (d028f87517d6, "tracks the 'not
	 * equal' for regs"), and none accepts a size that may be 0. */
	if (options > 3) {
		if (bpf_skb_load_bytes(skb, ETH_HLEN + p->ip_len + sizeof(struct tcphdr), p->f.opt,
				       options))
			return false;
	}
	p->tcp_len = sizeof(struct tcphdr) + options;
	p->payload = total - p->ip_len - head;
	p->window = (__u32)bpf_ntohs(p->f.th.window) << (leg->wscale_in & 15);
	return true;
}

/* Fills in the next hop that the daemon knows for <leg>. False: the kernel looks up the route. */
static __always_inline bool graft_find_hop(const struct lb_graft_leg *leg,
					   struct bpf_redir_neigh *ret)
{
	__u32 hop = leg->flags >> LB_GRAFT_HOP_SHIFT;
	const struct lb_graft_gateway *gateway;

	if (!hop)
		return false;
	if (hop == LB_GRAFT_HOP_PEER) {
		ret->nh_family = leg->fixed & LB_GRAFT_IPV6 ? AF_INET6 : AF_INET;
		for (int i = 0; i < 4; i++)
			ret->ipv6_nh[i] = leg->daddr[i];
		return true;
	}
	gateway = bpf_map_lookup_elem(&lb_graft_hops, &hop);
	if (!gateway || !gateway->family)
		return false;
	ret->nh_family = gateway->family;
	for (int i = 0; i < 4; i++)
		ret->ipv6_nh[i] = gateway->addr[i];
	return true;
}

/* Whether the peer that <leg> leads to is no socket, but a flow of another rule. */
static __always_inline bool graft_leads_to_graft(const struct lb_graft_leg *leg)
{
	struct lb_graft_v4 v4 = {leg->saddr[0], leg->daddr[0], leg->sport, leg->dport};

	/* A leg begins like a key of IPv6. */
	if (leg->fixed & LB_GRAFT_IPV6) {
		struct lb_graft_v6 v6 = *(const struct lb_graft_v6 *)leg;

		return bpf_map_lookup_elem(&lb_graft_v6, &v6);
	}
	return bpf_map_lookup_elem(&lb_graft_v4, &v4);
}

/*
 * Sends a packet that was rewritten with <leg> on its way. Returns the program's verdict. Not
 * static, so that the verifier checks it once, not for every way to each call.
 */
__noinline int graft_send(struct __sk_buff *skb, const struct lb_graft_leg *leg)
{
	struct bpf_redir_neigh to;

	if (!leg)
		return TC_ACT_SHOT;
	/* The packet was sent by this host to itself: it is already on lo, with the route that it
	 * was sent with. It has to pass this program again only if no socket waits for it. */
	if (!leg->ifindex && skb->ifindex == LB_LOOPBACK && !graft_leads_to_graft(leg))
		return TC_ACT_UNSPEC;
	/* The kernel would use one of several gateways for all flows: it looks up the route over
	 * this interface and without the ports (__bpf_redirect_neigh_v4). */
	if (leg->ifindex && graft_find_hop(leg, &to))
		return bpf_redirect_neigh(leg->ifindex, &to, sizeof(to), 0);
	/* A packet to an endpoint on this host leaves by lo, as that host's own packets do, and
	 * gets a route there. Without a route the kernel would take it for forged when it comes
	 * in on lo, as both addresses are this host's (ip_route_input_slow,
	 * fib_validate_source). */
	return bpf_redirect_neigh(leg->ifindex ?: LB_LOOPBACK, NULL, 0, 0);
}

/* --- our own socket's copy -------------------------------------------------------------------- */

/*
 * Lets a clone of the packet arrive at this interface once more. On lo it is sent out for that: if
 * it were put back at ingress, it would lose its route.
 */
static __always_inline long graft_clone_back(struct __sk_buff *skb)
{
	return bpf_clone_redirect(skb, skb->ifindex,
				  skb->ifindex == LB_LOOPBACK ? 0 : BPF_F_INGRESS);
}

/*
 * Sends a clone of the packet through this interface again. Its source MAC address marks it as
 * meant for our own stack. If it is TCP, graft_copy_to_socket() makes it harmless there.
 */
static __always_inline void graft_clone_marked(struct __sk_buff *skb)
{
	struct lb_graft_meta *meta = graft_meta_of();

	if (meta && !bpf_skb_store_bytes(skb, ETH_ALEN, meta->mark, ETH_ALEN, 0))
		graft_clone_back(skb);
}

static __always_inline bool graft_is_marked(struct __sk_buff *skb)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	const struct lb_graft_meta *meta = graft_meta_of();
	const struct ethhdr *eth = data;

	if (!meta || (void *)(eth + 1) > end)
		return false;
	return *(__u32 *)eth->h_source == *(__u32 *)meta->mark &&
	       *(__u16 *)(eth->h_source + 4) == *(__u16 *)(meta->mark + 4);
}

/* The sequence numbers of our socket of this leg. */
struct position {
	__u32 rcv_nxt, snd_nxt;
	__u32 rcv_wnd, snd_una, write_seq;
};

/* Finds our socket that the packet is for, half closed or not. False when it is closed. */
static __always_inline bool graft_find_socket(struct __sk_buff *skb, const struct packet *p,
					      struct position *ret)
{
	struct bpf_sock_tuple t = {};
	struct tcp_sock *tp = NULL;
	struct bpf_sock *sk;
	__u32 size;
	bool found = false;

	if (p->ipv6) {
		__builtin_memcpy(t.ipv6.saddr, &p->f.ip6.saddr, 16);
		__builtin_memcpy(t.ipv6.daddr, &p->f.ip6.daddr, 16);
		t.ipv6.sport = p->f.th.source;
		t.ipv6.dport = p->f.th.dest;
		size = sizeof(t.ipv6);
		sk = bpf_skc_lookup_tcp(skb, &t, size, BPF_F_CURRENT_NETNS, 0);
	} else {
		t.ipv4.saddr = p->f.ip4.saddr;
		t.ipv4.daddr = p->f.ip4.daddr;
		t.ipv4.sport = p->f.th.source;
		t.ipv4.dport = p->f.th.dest;
		size = sizeof(t.ipv4);
		sk = bpf_skc_lookup_tcp(skb, &t, size, BPF_F_CURRENT_NETNS, 0);
	}
	if (!sk)
		return false;
	tp = bpf_skc_to_tcp_sock(sk);
	if (tp) {
		__u8 state = ((const struct sock *)tp)->__sk_common.skc_state;

		*ret = (struct position){tp->rcv_nxt, tp->snd_nxt, tp->rcv_wnd, tp->snd_una,
					 tp->write_seq};
		found = state != LB_TCP_LISTEN;
	}
	bpf_sk_release(sk);
	return found;
}

/*
 * Turns the packet into one without payload that only tells our socket what its peer acknowledges.
 * The sequence number is the one our socket expects, or the socket would ignore the rest. The
 * acknowledgement covers at most what our socket has sent. The other peer may have retransmitted
 * bytes that our socket has yet to send, and a socket ignores an acknowledgement of unsent bytes
 * (tcp_ack).
 */
static __always_inline int graft_copy_to_socket(struct __sk_buff *skb, struct packet *p)
{
	__u32 len = graft_tcp_len(p), ip_len = p->ipv6 ? sizeof(struct ipv6hdr) : IP_HDR_MIN;
	struct position at;
	struct tcphdr *th = &p->f.th;
	__u32 ack = bpf_ntohl(th->ack_seq);
	__u64 sum;
	int r;

	if (!th->ack || !graft_find_socket(skb, p, &at))
		return TC_ACT_SHOT;
	if ((__s32)(ack - at.snd_nxt) > 0)
		ack = at.snd_nxt;
	th->ack_seq = bpf_htonl(ack);
	th->seq = bpf_htonl(at.rcv_nxt);
	th->fin = th->psh = th->urg = 0;
	th->urg_ptr = 0;
	th->check = 0;
	if (bpf_skb_change_tail(skb, ETH_HLEN + ip_len + len, 0))
		return TC_ACT_SHOT;
	sum = (__u32)bpf_csum_diff(NULL, 0, (__be32 *)th, graft_tcp_len(p), 0);
	sum += bpf_htonl(len) + bpf_htonl(IPPROTO_TCP);
	if (p->ipv6) {
		struct ipv6hdr *ip = &p->f.ip6;

		sum += (__u32)bpf_csum_diff(NULL, 0, (__be32 *)&ip->saddr, 32, 0);
		th->check = ~graft_fold(sum);
		ip->nexthdr = IPPROTO_TCP;
		ip->payload_len = bpf_htons((__u16)len);
		r = bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip) + graft_tcp_len(p),
					BPF_F_RECOMPUTE_CSUM);
	} else {
		struct iphdr *ip = &p->f.ip4;

		sum += (__u32)bpf_csum_diff(NULL, 0, (__be32 *)&ip->saddr, 8, 0);
		th->check = ~graft_fold(sum);
		ip->tot_len = bpf_htons((__u16)(IP_HDR_MIN + len));
		ip->check = 0;
		ip->check =
			~graft_fold((__u32)bpf_csum_diff(NULL, 0, (__be32 *)ip, sizeof(*ip), 0));
		r = bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip) + graft_tcp_len(p),
					BPF_F_RECOMPUTE_CSUM);
	}
	if (r)
		return TC_ACT_SHOT;
	graft_count(LB_GRAFT_COUNT_COPIED);
	return TC_ACT_UNSPEC;
}

#endif
