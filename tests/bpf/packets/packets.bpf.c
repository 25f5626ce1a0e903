// SPDX-License-Identifier: MIT
/* The XDP programs of `make bench-packets`: the feeder of a ring, the sink, the bare redirect. */
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#include "wire.h"

#define PAYLOAD_WORDS (sizeof(struct wire_payload) / 4)

struct wire_port ports[WIRE_LEGS];
struct wire_format format;

/* What the sink has seen. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct wire_counts);
} counts SEC(".maps");

/* The interface of each leg, for the bare redirect. */
struct {
	__uint(type, BPF_MAP_TYPE_DEVMAP);
	__uint(max_entries, WIRE_LEGS);
	__type(key, __u32);
	__type(value, __u32);
} exits SEC(".maps");

/* A redirect puts a packet into the receive ring of a veth as a card would: without an skb. */
SEC("xdp")
int packets_feed(struct xdp_md *ctx)
{
	return (int)bpf_redirect(ports[WIRE_CLIENTS].ifindex, 0);
}

/* The least that forwarding takes: new MAC addresses, and the other interface. */
SEC("xdp")
int packets_bare(struct xdp_md *ctx)
{
	__u32 leg = ctx->ingress_ifindex == ports[WIRE_CLIENTS].ifindex;
	const __u32 *macs = (const __u32 *)ports[leg].macs;
	__u32 *frame = (void *)(long)ctx->data;

	if ((void *)(frame + 3) > (void *)(long)ctx->data_end || frame[0] & bpf_htonl(1 << 24))
		return XDP_PASS; /* multicast */
	for (int i = 0; i < 3; i++)
		frame[i] = macs[i];
	if (ports[leg].ifindex == ctx->ingress_ifindex)
		return XDP_TX;
	return (int)bpf_redirect_map(&exits, leg, 0);
}

static __always_inline bool sink_is_right(const struct xdp_md *ctx, const struct ethhdr *eth,
					  const struct wire_payload *payload, struct wire_format f)
{
	const struct wire_port *port = &ports[WIRE_BACKENDS];
	const __u32 *ip = (const __u32 *)(eth + 1), *transport = ip + wire_ip_words(f);
	const __u32 words = wire_transport_words(f) + PAYLOAD_WORDS;
	const __u32 pseudo = bpf_htonl((f.udp ? IPPROTO_UDP : IPPROTO_TCP) + words * 4);

	for (int i = 0; i < ETH_ALEN; i++)
		if (eth->h_dest[i] != port->macs[ETH_ALEN + i] || eth->h_source[i] != port->macs[i])
			return false;
	return ctx->ingress_ifindex == port->ifindex && wire_digest(ip, f) == payload->addresses &&
	       transport[0] == payload->ports && (f.udp || transport[1] == payload->seq) &&
	       (f.ipv6 || wire_sum(ip, wire_ip_words(f), 0) == 0xffff) &&
	       wire_sum(ip + wire_source_at(f), wire_ip_words(f) - wire_source_at(f) + words,
			pseudo) == 0xffff;
}

/* <f> is a constant, so that all offsets are. */
static __always_inline int sink_take(struct xdp_md *ctx, struct wire_format f)
{
	const struct ethhdr *eth = (void *)(long)ctx->data;
	const struct wire_payload *payload =
		(const void *)((const __u32 *)(eth + 1) + wire_ip_words(f) +
			       wire_transport_words(f));
	struct wire_counts *seen;
	const __u32 zero = 0;

	if ((const void *)(payload + 1) > (void *)(long)ctx->data_end || payload->mark != WIRE_LOAD)
		return XDP_PASS;
	seen = bpf_map_lookup_elem(&counts, &zero);
	if (seen && seen->arrived++ % WIRE_CHECK_EVERY == 0) {
		seen->checked++;
		seen->wrong += !sink_is_right(ctx, eth, payload, f);
	}
	return XDP_DROP;
}

SEC("xdp")
int packets_sink(struct xdp_md *ctx)
{
	if (format.udp)
		return format.ipv6 ? sink_take(ctx, (struct wire_format){true, true})
				   : sink_take(ctx, (struct wire_format){false, true});
	return format.ipv6 ? sink_take(ctx, (struct wire_format){true, false})
			   : sink_take(ctx, (struct wire_format){false, false});
}

char _license[] SEC("license") = "MIT";
