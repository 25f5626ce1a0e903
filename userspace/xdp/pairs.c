/* SPDX-License-Identifier: MIT */
/* See pairs.h. */
#include "xdp/pairs.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "kernel/xdp/program.h"

struct lb_xdp_pairs {
	struct lb_xdp_shared *shared;
	const struct lb_xdp_interface *cards[LB_XDP_CARDS_MAX];
};

int lb_xdp_pairs_open(struct lb_xdp_pairs **ret, struct lb_xdp_program *program,
		      struct lb_graft_table *grafts, struct lb_loop *loop)
{
	struct lb_xdp_pairs *p = calloc(1, sizeof(*p));

	if (!p)
		return -ENOMEM;
	p->shared = lb_xdp_program_shared(program);
	*ret = p;
	return 0;
}

void lb_xdp_pairs_close(struct lb_xdp_pairs **p)
{
	free(LB_TAKE_PTR(*p));
}

/* Why the interfaces rule the pair out, or NULL. */
static const char *pairs_barrier(const struct lb_xdp_pairs *p, uint32_t in, uint32_t out)
{
	const struct lb_xdp_interface *from = p->cards[in], *to = p->cards[out];

	if (!from || !to)
		return "an interface is gone";
	if (from->why_not_in[0])
		return from->why_not_in;
	if (to->why_not_out[0])
		return to->why_not_out;
	if (in != out && from->why_not_onward[0])
		return from->why_not_onward;
	return in != out && to->why_not_redirect[0] ? to->why_not_redirect : NULL;
}

void lb_xdp_pairs_follow_cards(struct lb_xdp_pairs *p, const struct lb_xdp_interface *list,
			       size_t count)
{
	for (uint32_t n = 0; n < LB_XDP_CARDS_MAX; n++)
		p->cards[n] = NULL;
	for (size_t i = 0; i < count; i++) {
		if (list[i].card >= 0)
			p->cards[list[i].card] = &list[i];
	}
	for (uint32_t in = 0; in < LB_XDP_CARDS_MAX; in++) {
		uint64_t open = 0;

		for (uint32_t out = 0; out < LB_XDP_CARDS_MAX; out++)
			open |= (uint64_t)!pairs_barrier(p, in, out) << out;
		__atomic_store_n(&p->shared->cards[in].open, open, __ATOMIC_RELAXED);
	}
}

void lb_xdp_pairs_try_again(struct lb_xdp_pairs *p)
{
}

enum lb_xdp_pair_state lb_xdp_pairs_state(const struct lb_xdp_pairs *p, uint32_t in, uint32_t out,
					  const char **why)
{
	const char *barrier = pairs_barrier(p, in, out);

	*why = barrier ? barrier : "";
	return barrier ? LB_XDP_PAIR_BARRED : LB_XDP_PAIR_OPEN;
}

uint64_t lb_xdp_pairs_fallbacks(const struct lb_xdp_pairs *p)
{
	return 0;
}
