/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Whether backends get the packets that the path `nat` forwards: see DOUBT in include/lb/nat.h. */
#ifndef LB_BPF_NAT_DOUBT_H
#define LB_BPF_NAT_DOUBT_H

#include "nat/lease.h"

/* See nat_is_in_doubt(): how long an answer may take, and the time between two trials. */
#define NAT_DOUBT_MS 250
#define NAT_TRIAL_MS 1000

/*
 * Whether a new SYN has to go to the listener, because nothing shows that they do. <own> is the
 * lease of its backend if that is transparent, and so has a doubt of its own; else NULL.
 */
static __always_inline bool nat_is_in_doubt(struct lb_nat_config *c, struct lb_nat_lease *own,
					    __u64 now)
{
	__u32 *question = own ? &own->question_ms : &c->asked_ms;
	__u32 ms = (__u32)(now / 1000000) | 1, asked = *(volatile __u32 *)question;
	bool proven = c->proven && !(own && own->doubted);

	if (!asked) {
		if (!proven)
			*question = ms;
		return false;
	}
	/* Another CPU may have read the clock after this one. */
	if (asked - ms < NAT_DOUBT_MS)
		ms = asked;
	if (proven && ms - asked < NAT_DOUBT_MS)
		return false;
	if (ms - asked < NAT_TRIAL_MS)
		return true;
	if (own)
		own->doubted = 1;
	else
		c->proven = 0;
	return __sync_val_compare_and_swap(question, asked, ms) != asked;
}

/* The <own> of nat_is_in_doubt() for the flow <g> to <backend>. */
static __always_inline struct lb_nat_lease *nat_own_doubt_of(const struct lb_graft *g,
							     __u32 backend)
{
	return g->leg[1].flags & LB_GRAFT_TRANSPARENT ? nat_lease_of(backend) : NULL;
}

/* Where the time is noted since which the flow <g> to <backend>, or an earlier one, waits. */
static __always_inline __u32 *nat_question_of(struct lb_nat_config *c, const struct lb_graft *g,
					      __u32 backend)
{
	struct lb_nat_lease *own = nat_own_doubt_of(g, backend);

	return own ? &own->question_ms : &c->asked_ms;
}

static __always_inline void nat_note_question(__u32 *question, __u64 now)
{
	if (!*question)
		*question = (__u32)(now / 1000000) | 1;
}

/* <backend> has answered the flow <g>. */
static __always_inline void nat_note_answer(struct lb_nat_config *c, const struct lb_graft *g,
					    __u32 backend)
{
	struct lb_nat_lease *own = nat_own_doubt_of(g, backend);

	if (c->asked_ms)
		c->asked_ms = 0;
	if (!c->proven)
		c->proven = 1;
	if (own) {
		own->question_ms = 0;
		own->doubted = 0;
	}
}

#endif
