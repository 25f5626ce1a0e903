// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * tc_admit: admission at TC ingress, for interfaces where XDP does not pay off
 * (include/lb/admit.h). The program decides only about SYNs for our rules and leaves all other
 * packets alone: TC_ACT_UNSPEC lets the next filter run, TC_ACT_OK would not (net/sched/cls_bpf.c).
 *
 * The program lets frames of a VLAN pass. Such a frame arrives once more at the VLAN's own
 * interface, where the program decides.
 */
#include <linux/bpf.h>
#include <linux/types.h>

#include <linux/if_packet.h>
#include <linux/pkt_cls.h>

#include "admission/syn.h"

/* Bytes to pull into the linear part: enough for IPv6 with extension headers of usual sizes. */
#define HEADERS_MAX 256u

SEC("tc")
int tc_admit(struct __sk_buff *skb)
{
	struct syn s;
	int parsed;

	if (skb->vlan_present && (skb->vlan_tci & 0xfff))
		return TC_ACT_UNSPEC;
	/* Only frames for this host are checked, not those for another host or across a bridge. */
	if (skb->pkt_type != PACKET_HOST)
		return TC_ACT_UNSPEC;
	parsed = admit_parse_syn(skb, &s);
	/* A driver may leave headers outside of the linear part. Then the program pulls them in. */
	if (parsed == PARSED_SHORT && skb->data_end - skb->data < skb->len) {
		if (bpf_skb_pull_data(skb, skb->len < HEADERS_MAX ? skb->len : HEADERS_MAX))
			return TC_ACT_UNSPEC;
		parsed = admit_parse_syn(skb, &s);
	}
	if (parsed != PARSED_SYN)
		return TC_ACT_UNSPEC;
	switch (admit_answer_to(&s, LB_ADMIT_HOOK_TC)) {
	case ADMIT_PASS:
		return TC_ACT_UNSPEC;
	case ADMIT_RESET:
		return reset_make(skb, &s.reset) ? bpf_redirect(skb->ifindex, 0) : TC_ACT_SHOT;
	default:
		return TC_ACT_SHOT;
	}
}

char _license[] SEC("license") = "Dual MIT/GPL";
