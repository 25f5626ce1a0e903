/* SPDX-License-Identifier: MIT */
/* Tells from a flow's entry what has become of a sample (lb/xdp_samples.h). Pure. */
#ifndef LB_XDP_SAMPLE_RESULT_H
#define LB_XDP_SAMPLE_RESULT_H

#include <stdint.h>

#include <lb/udp.h>
#include <lb/xdp_samples.h>

enum lb_xdp_sample_result {
	LB_XDP_AWAITED,
	LB_XDP_OVERDUE, /* it is still awaited, and its sender repeats data in vain */
	LB_XDP_ARRIVED,
	LB_XDP_LOST, /* both peers live, and one had to send again */
	LB_XDP_REFUSED,
	LB_XDP_UNANSWERED,
	LB_XDP_UNKNOWN, /* the flow cannot tell any more */
};

/* <s> may change meanwhile, and so may the flow. */
enum lb_xdp_sample_result lb_xdp_result_of_data(const struct lb_xdp_sample *s,
						const struct lb_graft *g, uint64_t now_ms);
enum lb_xdp_sample_result lb_xdp_result_of_acks(const struct lb_xdp_sample *s,
						const struct lb_graft *g, uint64_t now_ms);
enum lb_xdp_sample_result lb_xdp_result_of_datagram(const struct lb_xdp_sample *s,
						    const struct lb_udp_flow *f, uint64_t now_ms);

static inline int32_t lb_xdp_sample_age_ms(const struct lb_xdp_sample *s, uint64_t now_ms)
{
	return (int32_t)((uint32_t)now_ms - s->taken_ms);
}

#endif
