/* SPDX-License-Identifier: MIT */
/*
 * See xdp/sample_result.h. The programs mark a sample before the packet that causes the mark goes
 * on. So the flow is read first: the marks that follow are at least as new.
 */
#include "xdp/sample_result.h"

#include <stdbool.h>

/* TCP sends again after 0.2, 0.6, 1.4 and 3 seconds. The second of these shall take TC. */
#define OVERDUE_MS 400
#define DATA_MS    2000
/* Without acknowledgements, a sender would have stopped or repeated by then (RFC 6298, 2.4). */
#define QUIET_MS 1000
#define ACKS_MS  4000
/* A later datagram may be a retry, or the answer to one. */
#define PROMPT_MS 150

#define READ(x) __atomic_load_n(&(x), __ATOMIC_ACQUIRE)

enum lb_xdp_sample_result lb_xdp_result_of_data(const struct lb_xdp_sample *s,
						const struct lb_graft *g, uint64_t now_ms)
{
	const struct lb_graft_leg *to = &g->leg[(s->flow & 1) ^ 1];
	bool acked = (int32_t)(READ(to->ack_max) - s->goal) >= 0;
	bool reset = (READ(g->leg[0].flags) | READ(g->leg[1].flags)) & LB_GRAFT_RST;
	bool at_tc = READ(g->leg[1].flags) & LB_GRAFT_AT_TC;
	bool gone = (uint32_t)READ(g->accept_ns) != s->use;
	bool repeats = (int32_t)(lb_xdp_repeated(&g->leg[s->flow & 1]) - s->repeated) > 0;
	int32_t age_ms = lb_xdp_sample_age_ms(s, now_ms);

	if (READ(s->refused))
		return LB_XDP_REFUSED;
	if (READ(s->missed) && (acked || gone))
		return LB_XDP_LOST;
	if (gone || at_tc)
		return LB_XDP_UNKNOWN;
	if (acked)
		return LB_XDP_ARRIVED;
	if (reset)
		return LB_XDP_UNKNOWN;
	if (age_ms >= DATA_MS)
		return repeats ? LB_XDP_UNANSWERED : LB_XDP_UNKNOWN;
	return repeats && age_ms >= OVERDUE_MS ? LB_XDP_OVERDUE : LB_XDP_AWAITED;
}

enum lb_xdp_sample_result lb_xdp_result_of_acks(const struct lb_xdp_sample *s,
						const struct lb_graft *g, uint64_t now_ms)
{
	const struct lb_graft_leg *to = &g->leg[(s->flow & 1) ^ 1];
	bool beyond = lb_xdp_is_beyond(to, s->goal);
	uint64_t data_ns = READ(to->data_ns);
	uint32_t repeated = lb_xdp_repeated(to);
	bool over = (READ(g->leg[0].flags) | READ(g->leg[1].flags)) & LB_GRAFT_RST ||
		    READ(to->flags) & LB_GRAFT_FIN;

	__atomic_thread_fence(__ATOMIC_ACQUIRE);
	if (READ(s->refused))
		return LB_XDP_REFUSED;
	if (READ(s->bypassed) || READ(g->leg[1].flags) & LB_GRAFT_AT_TC)
		return LB_XDP_UNKNOWN;
	if (READ(s->missed))
		return LB_XDP_LOST;
	if ((uint32_t)READ(g->accept_ns) != s->use)
		return LB_XDP_UNKNOWN;
	if (beyond)
		return LB_XDP_ARRIVED;
	if (over)
		return LB_XDP_UNKNOWN;
	if (lb_xdp_sample_age_ms(s, now_ms) < QUIET_MS)
		return LB_XDP_AWAITED;
	if (!READ(s->news) || (int32_t)(repeated - READ(s->repeated)) > 0)
		return LB_XDP_UNANSWERED;
	if (lb_xdp_sample_age_ms(s, data_ns / 1000000) >= QUIET_MS)
		return LB_XDP_ARRIVED;
	/* A silent sender may have nothing to say, or wait for a longer timeout. */
	return lb_xdp_sample_age_ms(s, now_ms) < ACKS_MS ? LB_XDP_AWAITED : LB_XDP_UNKNOWN;
}

enum lb_xdp_sample_result lb_xdp_result_of_datagram(const struct lb_xdp_sample *s,
						    const struct lb_udp_flow *f, uint64_t now_ms)
{
	const struct lb_udp_side *to = &f->side[(s->flow & 1) ^ 1];

	if (READ(s->refused))
		return LB_XDP_REFUSED;
	if ((uint32_t)f->begin_ns == s->use && (uint32_t)to->datagrams != s->goal &&
	    lb_xdp_sample_age_ms(s, to->last_ns / 1000000) <= PROMPT_MS)
		return LB_XDP_ARRIVED;
	return lb_xdp_sample_age_ms(s, now_ms) >= OVERDUE_MS ? LB_XDP_UNANSWERED : LB_XDP_AWAITED;
}
