// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * xdp_admit: admission in the driver, before the kernel has spent an skb on the packet
 * (include/lb/admit.h). The program decides only about SYNs for our rules. It passes all other
 * packets. xdp_hook runs it.
 */
#include <linux/bpf.h>
#include <linux/types.h>

#define HOOK_XDP
#include "admission/syn.h"

/*
 * Whether the frame is for this host. The kernel has not looked at its address yet, and a card in
 * promiscuous mode also delivers frames that are bridged or for other hosts.
 */
static __always_inline bool admit_is_for_us(const struct xdp_md *ctx)
{
	const struct ethhdr *eth = (void *)(long)ctx->data;
	__u32 interface = ctx->ingress_ifindex, at = interface % LB_ADMIT_IFACES_MAX;
	const struct lb_admit_card *iface = bpf_map_lookup_elem(&lb_admit_cards, &at);
	__u8 differs = 0;

	if (!iface || iface->interface != interface ||
	    (const void *)(eth + 1) > (void *)(long)ctx->data_end)
		return false;
	for (int i = 0; i < ETH_ALEN; i++)
		differs |= iface->mac[i] ^ eth->h_dest[i];
	return !differs;
}

SEC("xdp")
int xdp_admit(struct xdp_md *ctx)
{
	struct syn s;

	if (admit_parse_syn(ctx, &s) != PARSED_SYN || !admit_is_for_us(ctx))
		return XDP_PASS;
	switch (admit_answer_to(&s, LB_ADMIT_HOOK_XDP)) {
	case ADMIT_PASS:
		return XDP_PASS;
	case ADMIT_RESET:
		return reset_make(ctx, &s.reset) ? XDP_TX : XDP_DROP;
	default:
		return XDP_DROP;
	}
}

char _license[] SEC("license") = "Dual MIT/GPL";
