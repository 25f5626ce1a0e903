/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Whether backends get the packets that the path `nat` forwards: see DOUBT in include/lb/nat.h. */
#ifndef LB_BPF_NAT_DOUBT_H
#define LB_BPF_NAT_DOUBT_H

#include "nat/maps.h"

/* See nat_is_in_doubt(): how long an answer may take, and the time between two trials. */
#define NAT_DOUBT_MS 250
#define NAT_TRIAL_MS 1000

/* Whether a new SYN has to go to the listener, because nothing shows that they do. */
static __always_inline bool nat_is_in_doubt(struct lb_nat_config *c, __u64 now)
{
	__u32 ms = (__u32)(now / 1000000) | 1, asked = *(volatile __u32 *)&c->asked_ms;

	if (!asked) {
		if (!c->proven)
			c->asked_ms = ms;
		return false;
	}
	/* Another CPU may have read the clock after this one. */
	if (asked - ms < NAT_DOUBT_MS)
		ms = asked;
	if (c->proven && ms - asked < NAT_DOUBT_MS)
		return false;
	if (ms - asked < NAT_TRIAL_MS)
		return true;
	c->proven = 0;
	return __sync_val_compare_and_swap(&c->asked_ms, asked, ms) != asked;
}

static __always_inline void nat_note_question(struct lb_nat_config *c, __u64 now)
{
	if (!c->asked_ms)
		c->asked_ms = (__u32)(now / 1000000) | 1;
}

static __always_inline void nat_note_answer(struct lb_nat_config *c)
{
	if (c->asked_ms)
		c->asked_ms = 0;
	if (!c->proven)
		c->proven = 1;
}

#endif
