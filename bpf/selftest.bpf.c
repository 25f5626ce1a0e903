// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * selftest: redirects everything that arrives on the source socket to the sink, without a gate.
 * That drives the sink's queue into the partial sends that old kernels repeat.
 * userspace/kernel/sockmap/selftest.c loads the program for a few milliseconds. The program must
 * never see a real flow.
 */
#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_helpers.h>

/* Slots of lb_test_socks. */
enum {
	SOURCE = 0,
	SINK = 1,
};

/* The two sockets of the test. */
struct {
	__uint(type, BPF_MAP_TYPE_SOCKMAP);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, __u64);
} lb_test_socks SEC(".maps");

/* tests/bpf/selftest.c makes the kernel look broken with these; see enum lb_selftest_sabotage. */
const volatile __u32 lose_second;
const volatile __u32 hold_second;

/* Counters. There is one source socket, and its lock serialises the program. */
__u64 redirected; /* bytes */
__u64 skbs;       /* skbs with payload */
__u64 empty;      /* skbs of length 0: each is a FIN without payload */

SEC("sk_skb/stream_verdict")
int selftest(struct __sk_buff *skb)
{
	__u32 len = skb->len;

	/* A FIN without payload must not get into a queue (see bpf/sk_verdict.bpf.c). */
	if (!len) {
		empty++;
		return SK_DROP;
	}
	if (skbs++ == 1) {
		if (lose_second) {
			redirected += len;
			return SK_DROP;
		}
		if (hold_second)
			return SK_PASS;
	}
	if (bpf_sk_redirect_map(skb, &lb_test_socks, SINK, 0) != SK_PASS)
		return SK_PASS;
	redirected += len;
	return SK_PASS;
}

char _license[] SEC("license") = "Dual MIT/GPL";
