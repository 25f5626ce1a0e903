/* SPDX-License-Identifier: MIT */
/* Tests, at start, that this kernel redirects a stream to a slow reader without harming it. */
#ifndef LB_KERNEL_SOCKMAP_SELFTEST_H
#define LB_KERNEL_SOCKMAP_SELFTEST_H

#include <stdint.h>

/* Bytes that the test redirects while the receiving end does not read. */
#define LB_SELFTEST_BYTES (2u * 1024u * 1024u)

/* Faults that make a sound kernel look broken, so that the self-test itself can be tested. */
enum lb_selftest_sabotage {
	LB_SELFTEST_HONEST = 0,
	LB_SELFTEST_LOSE, /* the second skb vanishes */
	LB_SELFTEST_HOLD, /* the second skb is not redirected */
};

struct lb_selftest {
	double ms;        /* how long it took, also on failure */
	char detail[256]; /* what failed; "" on success */
};

/*
 * Runs the test in the calling thread, over loopback. It fails when no byte moves for <deadline_ms>
 * (0: the default, 2 s), or when it takes five times as long in all. The time to load a small
 * program counts too. Leaves nothing behind.
 *
 * 0, or -errno with ret->detail. -EILSEQ: the stream is not the one that was sent. -ETIMEDOUT: it
 * did not get through in time. -EADDRNOTAVAIL: there is no loopback address. Otherwise the kernel's
 * error. *ret is always filled in.
 */
int lb_selftest_run(unsigned int deadline_ms, enum lb_selftest_sabotage sabotage,
		    struct lb_selftest *ret);

#endif
